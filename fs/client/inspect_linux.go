package client

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// statusSuffix turns a file's name into that of its status.
const statusSuffix = "@nl,status"

// isLocked implements keySource.
func (d *keyDirectory) isLocked(ctx context.Context, name string) (bool, error) {
	mode, err := d.inspect(ctx, func() ([]byte, error) {
		text := make([]byte, 16)
		size, err := unix.Getxattr(filepath.Join(d.path, name), "user.lockfs.mode", text)
		return text[:max(size, 0)], err
	})
	return slices.Contains([]string{"CR", "CW", "PR", "PW", "EX"}, string(mode)), err
}

// readValue implements keySource.
func (d *keyDirectory) readValue(ctx context.Context, name string) ([]byte, error) {
	return d.inspect(ctx, func() ([]byte, error) { return readLatestValue(filepath.Join(d.path, name)) })
}

// readLatestValue fails with EIO in an outage, where a blocking read(2) would wait. It does not
// open the file with O_NONBLOCK, because that would get this host's copy.
func readLatestValue(name string) ([]byte, error) {
	fd, err := lockfile.OpenExisting(name, 0)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), name)
	defer file.Close()
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, err
	}
	return io.ReadAll(file)
}

// readUnlockedValue returns this host's copy of a value. Unlike read(2), it does not wait for the
// cluster, so followers use it.
func readUnlockedValue(file string) ([]byte, error) {
	fd, err := lockfile.OpenExisting(file, unix.O_NONBLOCK)
	if err != nil {
		return nil, err
	}
	defer unix.Close(fd)
	value, err := ioc.GetValue(fd)
	return value.Data, err
}

// readStatus implements keySource.
func (d *keyDirectory) readStatus(ctx context.Context, name string) (fileStatus, error) {
	text, err := d.inspect(ctx, func() ([]byte, error) { return readFile(filepath.Join(d.path, name) + statusSuffix) })
	return parseStatus(string(text)), err
}

func isMissing(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) }

// inspect reads something from a key's file. It returns nil if the key has no file, and creates
// nothing.
func (d *keyDirectory) inspect(ctx context.Context, read func() ([]byte, error)) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return callUnlessFrozen(ctx, maxAnswerTime, func() ([]byte, error) {
		endTurn, err := d.takeTurn(ctx)
		if err != nil {
			return nil, err
		}
		defer endTurn()

		return d.readIfPresent(read)
	}, ignore)
}

func (d *keyDirectory) readIfPresent(read func() ([]byte, error)) ([]byte, error) {
	for {
		if !d.isChecked.Load() {
			if exists, err := d.checkMount(); err != nil || !exists {
				return nil, err
			}
			d.isChecked.Store(true)
		}
		data, err := retryInterrupted(read)
		if !isMissing(err) {
			return data, explainErrno(err, connectionErrors)
		}
		if lockfile.CheckMounted(d.path) == nil {
			return nil, nil
		}
		d.isChecked.Store(false) // the file is also missing if the whole mount is
	}
}

// checkMount fails unless the directory, which may be missing, is on a mount that has a lease.
// Unlike prepare, it creates nothing.
func (d *keyDirectory) checkMount() (exists bool, _ error) {
	exists, err := d.findMount()
	if err != nil || exists {
		return exists, err
	}
	// The whole mount may have been missing when the search began, and have come back during it.
	return d.findMount()
}

func (d *keyDirectory) findMount() (exists bool, _ error) {
	for path := d.path; ; path = filepath.Dir(path) {
		err := checkDaemon(path)
		if err == nil {
			err = lockfile.CheckMounted(path)
		}
		switch {
		case err == nil:
			return path == d.path, nil
		case !isMissing(err):
			return false, d.explain(err)
		case path == filepath.Dir(path):
			return false, errNoLockView
		}
	}
}
