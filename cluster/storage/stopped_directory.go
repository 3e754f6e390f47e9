package storage

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file operates on data directories whose daemon is stopped, for use when a host joins another
// cluster.

// ReadStopped returns the identity stored in a data directory, and the state after applying its
// entire log. Both are empty if no daemon has used the directory. It modifies nothing.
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

// RemovedText returns the message that tells the operator of a removed host how to rejoin.
func (id *Identity) RemovedText() string {
	const remedy = " run lockfs join --reset with an invitation, or start it with --reset"
	if id.ReplacedBy != "" {
		return "this host's cluster was replaced by the restored cluster " + id.ReplacedBy + "; to join that one" + remedy
	}
	return "this host left its cluster or was removed from it; to join again" + remedy
}

// RemovedText explains why a data directory's host is no longer a member of its cluster. It returns
// "" if the host has not been removed, and modifies nothing.
func RemovedText(dir string) string {
	c := &Contents{values: map[string][]byte{}}
	if c.readStore(filepath.Join(dir, storeName)) != nil || c.Identity.Stage() != Removed {
		return ""
	}
	return c.Identity.RemovedText()
}

// SetAside moves a data directory's contents into a new subdirectory named old-TIME. It returns the
// subdirectory's path, or "" if there was nothing to move.
func SetAside(dir string) (former string, err error) {
	d, err := Lock(dir, LockOptions{Reset: true})
	if err != nil {
		return "", err
	}
	defer d.Release()
	return d.MoveAside()
}

// UndoSetAside restores a data directory from the subdirectory that [SetAside] returned. It deletes
// anything that was stored in the data directory after the call to SetAside.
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

	for _, name := range contentNames { // lockfs.db comes last, so no daemon can start on a partial move
		if err := os.Rename(filepath.Join(former, name), filepath.Join(d.Path, name)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return err
		}
	}
	return errors.Join(os.Remove(former), atomicfile.SyncDir(d.Path))
}
