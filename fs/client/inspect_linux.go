package client

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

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
	return d.inspect(ctx, func() ([]byte, error) { return readUnlockedValue(filepath.Join(d.path, name)) })
}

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
	if errors.Is(err, unix.EINVAL) {
		err = oldDaemonError("Status")
	}
	return parseStatus(string(text)), err
}

func isMissing(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ESTALE) }

// inspect reads something from a key's file. It returns nil if the key has no file.
func (d *keyDirectory) inspect(ctx context.Context, read func() ([]byte, error)) ([]byte, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return callUnlessFrozen(ctx, maxAnswerTime, func() ([]byte, error) {
		endTurn, err := d.takeTurn(ctx)
		if err != nil {
			return nil, err
		}
		defer endTurn()

		if !d.isPrepared.Load() {
			if err := d.prepare(); err != nil {
				return nil, d.explain(err)
			}
		}
		data, err := retryInterrupted(read)
		if !isMissing(err) {
			return data, explainErrno(err, connectionErrors)
		}
		if lockfile.CheckMounted(d.path) != nil { // the file is also missing if the whole mount is
			return nil, d.explain(d.prepare())
		}
		return nil, nil
	}, ignore)
}

// checkMount fails unless the directory, which may be missing, is on a mount that has a lease.
// Unlike prepare, it creates nothing.
func (d *keyDirectory) checkMount() (exists bool, _ error) {
	for path := d.path; ; path = filepath.Dir(path) {
		_, err := os.Stat(path + "/.lock@nl,nodlckwt") // see prepare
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
