package load

import (
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// keyName returns the name of a worker's i-th key. All workers' keys are in the same directory.
func (t *workerRound) keyName(worker, i int) string {
	return fmt.Sprintf("%skeys/%d-%d", t.Name, worker, i)
}

// prepareKeys sets up a workload in which every operation locks a new key. It models an application
// that has, for example, one lock per purchase. The measured time includes removing the key.
func prepareKeys(t *workerRound) (workloadSteps, error) {
	newKey := t.client.Fresh
	if f, ok := t.client.(*fileClient); ok && !f.flock {
		if err := f.makeKeyDir(t.keyName(t.Worker, 0)); err != nil {
			return workloadSteps{}, err
		}
		newKey = f.ephemeralKey
	}

	acquire := func(i int) (Lock, error) {
		l, err := newKey(t.keyName(t.Worker, i))
		if err != nil {
			return nil, err
		}
		return l, l.Acquire()
	}
	release := func(l Lock) error { return errors.Join(l.Release(), l.Remove()) }

	var held Lock // key 0, held during the exclusion check
	used := 0
	return workloadSteps{
		run: func(o *workerResult) error {
			return t.repeat(o, func() error {
				used++
				l, err := acquire(used)
				if err != nil {
					return err
				}
				return release(l)
			})
		},
		hold: func() error {
			l, err := acquire(0)
			if err == nil {
				held = l
			}
			return err
		},
		check: func() error { return t.checkExclusion(t.keyName(t.neighbor(), 0)) },
		cleanUp: func() {
			if held != nil {
				_ = release(held)
			}
		},
	}, nil
}

// makeKeyDir creates the parent directory of the given key, and sets it up as the packages do.
func (f *fileClient) makeKeyDir(key string) error {
	n, err := f.pathOf(key)
	if err != nil {
		return err
	}
	dir := filepath.Dir(n.name)
	fd, err := unix.Open(dir+"/.lock@nl,async,ephemeral=keys", unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("set up %s for keys: %w", dir, err)
	}
	return unix.Close(fd)
}

const createAlias = "@ex,create,key"

// ephemeralKey returns a lock whose file is created by Acquire and deleted on release. The file's
// directory must have been prepared by makeKeyDir.
func (f *fileClient) ephemeralKey(name string) (Lock, error) {
	n, err := f.pathOf(name + createAlias)
	return &ephemeralLock{openLock{fileName: n, flags: unix.O_RDONLY, fd: noFD}}, err
}

// An ephemeralLock is an openLock whose file lockfs deletes when it is released.
type ephemeralLock struct{ openLock }

func (*ephemeralLock) Remove() error { return nil }
