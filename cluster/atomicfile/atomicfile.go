// Package atomicfile replaces a file so that it has either its old contents or the new ones after a
// crash. Each function returns when its change is on disk.
//
// The Go API of this package has no compatibility promise.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
)

// Write gives a file these contents and exactly this mode. It writes to name.tmp first, and removes
// any earlier file or symbolic link of that name.
func Write(name string, contents []byte, mode os.FileMode) error {
	temporary := name + ".tmp"
	if err := os.Remove(temporary); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	f, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(contents)
	if err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err == nil {
		err = Rename(temporary, name)
	}
	if err != nil {
		_ = os.Remove(temporary) // it is missing if only the sync of the directory has failed
	}
	return err
}

// Rename gives a file its final name in the same directory. The caller has synced its contents.
func Rename(temporary, name string) error {
	if err := os.Rename(temporary, name); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(name))
}

// SyncDir writes the names in a directory to disk.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
