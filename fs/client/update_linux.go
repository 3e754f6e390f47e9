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

// A Tx reads and sets values of the files of one directory, for [Update]. Only one goroutine may
// use it, and only until the function that got it returns.
type Tx struct {
	dir   string
	files map[string]ioc.FileUpdate // Value is also kept for a file that was only read
}

// Update changes several values of a directory as one. It waits for EX on the directory, or joins
// that lock as [LockReentrant] does, and calls change once. If change returns nil and ctx has not
// ended, Update stores all values that were set, or none of them. An error of change is returned as
// it is. A reader that needs values which belong together takes PR on the directory.
//
// The lock does not stop writes in the view posix, nor locks that change itself takes below the
// directory. If such a write has changed a value that was read, nothing is stored and the error
// matches ErrChanged. After ErrLost the values may have been stored or not. The limits and other
// errors are those of ioc.Update. Files that were only read count towards those limits too. In a
// sticky directory of another user the lock is lost after ioc.UpdateTTL.
func Update(ctx context.Context, dir string, change func(tx *Tx) error) error {
	dir, err := lockfile.Abs(dir)
	if err != nil {
		return err
	}
	if info, err := os.Stat(dir); err != nil {
		return err
	} else if !info.IsDir() {
		return pathError("update", dir, unix.ENOTDIR, nil)
	}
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
		return pathError("update", dir+"/"+file.Name, file.Err, updateErrors)
	}
	return pathError("update", dir, err, updateErrors)
}

// Get returns the value of a file, or the one that Set gave it. A missing file has an empty value.
func (tx *Tx) Get(name string) ([]byte, error) {
	if !tx.files[name].SetsValue {
		if err := tx.load(name); err != nil {
			return nil, err
		}
	}
	return bytes.Clone(tx.files[name].Value), nil
}

// Generation returns the generation of a value before this update: 0 if the file is missing or was
// never written. To compare and set, compare it with the generation that was seen earlier.
func (tx *Tx) Generation(name string) (uint64, error) {
	err := tx.load(name)
	return tx.files[name].Generation, err
}

// Set gives a file a copy of a value. A missing file is created. If the name is not valid for a
// file, Update returns an error.
func (tx *Tx) Set(name string, value []byte) {
	f := tx.files[name]
	f.SetsValue, f.Value = true, bytes.Clone(value)
	tx.files[name] = f
}

// load reads a file once, and makes its generation a condition of the update.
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

// readStoredValue returns the value of a file without locking it, and the zero Value if the file is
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

// commit stores the values through the descriptor of the directory's lock.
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
