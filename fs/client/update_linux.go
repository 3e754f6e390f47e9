package client

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A Tx reads and sets the values of files in one directory, within a call to [Update]. It must be
// used by only one goroutine, and only until the function that received it returns.
type Tx struct {
	dir   string
	files map[string]ioc.FileUpdate // Value also caches files that were only read
}

// Update changes several values in a directory atomically. It takes EX on the directory and calls
// change once. If change returns nil and ctx is not done, Update commits all values passed to
// [Tx.Set]; it never stores only some of them. If change returns an error, Update returns it as is.
// A reader that needs a consistent set of values should take PR on the directory. Update
// waits for all locks below the directory, except for that of an editor's swap file.
//
// Update uses [LockReentrant], so ctx may already carry the directory's lock. That lock does not
// prevent writes through the posix view, or writes under locks that the callback itself takes below
// the directory. If such a write modifies a value that was read through the Tx, nothing is stored
// and the error matches ErrChanged.
//
// After ErrLost, the values may or may not have been stored. See ioc.Update for the limits and
// other errors; files that were only read count towards those limits too.
//
// Update refuses a directory with user.lockfs.ephemeral=1, where each value would vanish with its
// next lock.
//
// In another user's sticky directory, EX is granted only for a limited time, so the lock is lost
// after ioc.UpdateTTL.
func Update(ctx context.Context, dir string, change func(tx *Tx) error) error {
	name := dir
	dir, err := callUnlessFrozen(ctx, 0, func() (string, error) { return findDirectory(name) }, ignore)
	if err != nil {
		return pathError("update", name, err, nil)
	}

	// In another user's sticky directory, EX is available only with a short TTL.
	_, l, err := LockReentrant(ctx, dir, EX)
	if errors.Is(err, unix.EACCES) {
		var brief *HeldLock
		if brief, err = lockWithTTL(ctx, dir, EX, ioc.UpdateTTL, nil); err == nil {
			_, l = brief.Reentrant(ctx)
		}
	}
	if err != nil {
		return err
	}
	defer l.Unlock()

	tx := &Tx{dir: dir, files: map[string]ioc.FileUpdate{}}
	if err := change(tx); err != nil {
		return err
	}

	if err = ctx.Err(); err == nil {
		err = tx.commit(l.lock.fd)
	}
	if file, ok := errors.AsType[*ioc.FileError](err); ok {
		path := dir + "/" + file.Name
		return pathError("update", path, explainKeyName(file.Err, path), updateErrors)
	}
	return pathError("update", dir, err, updateErrors)
}

// findDirectory returns the absolute path of an existing directory.
func findDirectory(name string) (string, error) {
	dir, err := lockfile.Abs(name)
	if err != nil {
		return "", err
	}
	if info, err := os.Stat(dir); err != nil {
		return "", err
	} else if !info.IsDir() {
		return "", pathError("update", dir, unix.ENOTDIR, nil)
	}
	return dir, nil
}

// Get returns a file's value. If Set has been called for the file in this transaction, Get returns
// the new value. A missing file has an empty value.
func (tx *Tx) Get(name string) ([]byte, error) {
	if !tx.files[name].SetsValue {
		if err := tx.load(name); err != nil {
			return nil, err
		}
	}
	return bytes.Clone(tx.files[name].Value), nil
}

// Generation returns the generation of a file's value before this update, or 0 if the file is
// missing or has never been written. To implement compare-and-set, compare it with a generation
// that you saw earlier.
func (tx *Tx) Generation(name string) (uint64, error) {
	err := tx.load(name)
	return tx.files[name].Generation, err
}

// Set sets a file's value to a copy of value, creating the file if necessary. Set itself cannot
// fail; an invalid file name makes the enclosing call to [Update] fail instead.
func (tx *Tx) Set(name string, value []byte) {
	f := tx.files[name]
	f.SetsValue, f.Value = true, bytes.Clone(value)
	tx.files[name] = f
}

// load reads a file unless it has been read already, and makes the update conditional on the file's
// generation staying the same.
func (tx *Tx) load(name string) error {
	f := tx.files[name]
	if f.ChecksGeneration {
		return nil
	}
	if name == "" || name == "." || name == ".." || strings.Contains(name, "/") {
		return pathError("read", tx.dir+"/"+name, unix.EINVAL, nil)
	}
	v, err := readStoredValue(filepath.Join(tx.dir, name))
	if err != nil {
		return err
	}
	f.ChecksGeneration, f.Generation = true, v.Generation
	if !f.SetsValue {
		f.Value = v.Data
	}
	tx.files[name] = f
	return nil
}

// readStoredValue returns a file's value without locking it, or the zero Value if the file is
// missing.
func readStoredValue(path string) (ioc.Value, error) {
	fd, err := lockfile.OpenExisting(path, unix.O_NONBLOCK)
	if errors.Is(err, unix.ENOENT) {
		return ioc.Value{}, nil
	} else if err != nil {
		return ioc.Value{}, err
	}
	defer unix.Close(fd)
	v, err := retryInterrupted(func() (ioc.Value, error) { return ioc.GetValue(fd) })
	if errors.Is(err, unix.ENOTTY) {
		err = unix.EISDIR
	}
	return v, pathError("read", path, err, updateErrors)
}

// commit stores the values through fd, which must hold the directory's lock.
func (tx *Tx) commit(fd int) error {
	if len(tx.files) == 0 {
		return nil
	}
	perm, err := lockfile.NewFilePerm()
	if err != nil {
		return err
	}
	u := ioc.Update{Perm: perm}
	for _, name := range slices.Sorted(maps.Keys(tx.files)) {
		f := tx.files[name]
		f.Name = name
		if !f.SetsValue {
			f.Value = nil
		}
		u.Files = append(u.Files, f)
	}
	_, err = retryInterrupted(func() (any, error) { return nil, ioc.Commit(fd, u) })
	return err
}
