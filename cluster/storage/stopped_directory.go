package storage

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// Functions for a data directory that no daemon uses, while its host moves to a cluster.

// ReadStopped returns the identity in a data directory, and the state with every entry of its log.
// Both are empty if no daemon has used the directory. ReadStopped changes nothing.
func ReadStopped(dir string) (Identity, *state.View, error) {
	empty := state.New().View()
	if isNew, err := isNew(dir); isNew || errors.Is(err, os.ErrNotExist) {
		return Identity{}, empty, nil
	} else if err != nil {
		return Identity{}, nil, err
	}
	lock, err := lockForReading(dir)
	if err != nil {
		return Identity{}, nil, err
	}
	defer lock.Close()
	c, err := Verify(dir)
	if err != nil {
		return Identity{}, nil, err
	}
	r, err := c.replayLog(filepath.Join(dir, logName))
	switch {
	case errors.Is(err, ErrNothingStored):
		return c.Identity, empty, nil
	case err != nil:
		return Identity{}, nil, err
	}
	return c.Identity, r.View, nil
}

// RemovedText is the message for a host that is no member of its cluster any more.
const RemovedText = "this host left its cluster or was removed from it; to join again run lockfs join --reset with an invitation, " +
	"or start it with --reset"

// IsRemoved reports whether a data directory is that of such a host. It changes nothing.
func IsRemoved(dir string) bool {
	c := &Contents{values: map[string][]byte{}}
	return c.readStore(filepath.Join(dir, storeName)) == nil && c.Identity.Stage() == Removed
}

// SetAside moves the contents of a data directory to a directory old-TIME in it, as a reset does.
// It returns the path of that directory, or "" if there were no contents.
func SetAside(dir string) (former string, err error) {
	d, err := Lock(dir, LockOptions{Reset: true})
	if err != nil {
		return "", err
	}
	defer d.Release()
	return d.MoveAside()
}

// PutBack reverses SetAside, whose result is former. It removes the contents that the data
// directory has got since.
func PutBack(dir, former string) error {
	d, err := Lock(dir, LockOptions{Reset: true})
	if err != nil {
		return err
	}
	defer d.Release()
	unwanted, err := d.MoveAside()
	if err == nil {
		err = os.RemoveAll(unwanted)
	}
	if err != nil || former == "" {
		return err
	}
	for _, name := range contentNames { // without lockfs.db no daemon starts on a part of them
		if err := os.Rename(filepath.Join(former, name), filepath.Join(d.Path, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return errors.Join(os.Remove(former), atomicfile.SyncDir(d.Path))
}
