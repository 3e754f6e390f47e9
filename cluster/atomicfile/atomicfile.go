// Package atomicfile replaces files atomically, so that after a crash a file has either its old or
// its new contents. Each function returns only once its change is on disk.
//
// The Go API of this package has no compatibility promise.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
)

// Write atomically replaces the named file with the given contents and mode, ignoring the umask. It
// writes to name.tmp first, after removing any existing file or symbolic link with that name.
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
		_ = os.Remove(temporary) // already gone if only the directory sync failed
	}
	return err
}

// Rename renames a file within its directory, and syncs the directory. The caller must have synced
// the file's contents.
func Rename(temporary, name string) error {
	if err := os.Rename(temporary, name); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(name))
}

// SyncDir flushes a directory's entries to disk.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
