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

// RemovedText returns the message for a host in the stage Removed.
func (id *Identity) RemovedText() string {
	const remedy = " run lockfs join --reset with an invitation, or start it with --reset"
	if id.ReplacedBy != "" {
		return "this host's cluster was replaced by the restored cluster " + id.ReplacedBy + "; to join that one" + remedy
	}
	return "this host left its cluster or was removed from it; to join again" + remedy
}

// RemovedText returns why the host of a data directory is no longer a member of its cluster, or ""
// if it was not removed. It changes nothing.
func RemovedText(dir string) string {
	c := &Contents{values: map[string][]byte{}}
	if c.readStore(filepath.Join(dir, storeName)) != nil || c.Identity.Stage() != Removed {
		return ""
	}
	return c.Identity.RemovedText()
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

// UndoSetAside reverses SetAside, whose result is former. It removes the contents that the data
// directory has got since.
func UndoSetAside(dir, former string) error {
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
