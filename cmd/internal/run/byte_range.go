package run

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
)

// A byteRange holds the values of --fcntl, --start and --length.
type byteRange struct {
	isWanted      bool
	start, length input.Size // a length of 0 means to the end of the file
}

func (r *byteRange) register(f *pflag.FlagSet) {
	set := func(size *input.Size) func(string) error {
		return func(text string) error {
			r.isWanted = true
			return size.Set(text)
		}
	}
	f.BoolVar(&r.isWanted, "fcntl", false, "take a byte-range lock, by default on the whole file")
	f.Func("start", "start the byte range at `OFFSET`", set(&r.start))
	f.Func("length", "lock only `SIZE` bytes", set(&r.length))
}

// suitsByteRange reports whether the other options are compatible with a byte-range lock.
func (o *options) suitsByteRange() bool {
	if mode := o.requestedMode(); mode != queue.EX && mode != queue.PR {
		return false
	}
	return o.request.Bits() == 0 && o.slots == 0 && o.ttl == 0 && o.onBlocking == 0 && !o.reentrant
}

// acquireRange is like acquireLock, but takes a byte-range lock. It also takes an NL lock on the
// descriptor. The NL lock blocks nobody, but lets `lockfs run` detect a loss in the same way as for
// any other lock.
func (o *options) acquireRange(path string) (acquiredLock, error) {
	file, err := lockFileOf(path)
	if err != nil {
		return acquiredLock{}, err
	}
	if control.IsLockFile(file) {
		return acquiredLock{}, noBytesError(path)
	}
	if err := checkKeyName(file); err != nil {
		return acquiredLock{}, err
	}

	fd, err := o.openForRange(file)
	for errors.Is(err, unix.ESTALE) {
		fd, err = o.openForRange(file)
	}
	if err != nil {
		return acquiredLock{}, err
	}
	announceListener(fd)
	if err := o.lockRange(fd, file); err != nil {
		unix.Close(fd)
		return acquiredLock{}, err
	}

	l, err := client.Inherited(fd)
	if err != nil {
		unix.Close(fd)
		return acquiredLock{}, exit.Of("run", file, err)
	}
	return acquiredLock{fd: fd, path: file, mode: o.requestedMode(), events: l}, nil
}

func noBytesError(dir string) error {
	return exit.Usagef("run", "%s is a directory, which does not support byte-range locks: omit --fcntl, --start and --length", dir)
}

// openForRange opens file with the access mode that fcntl(2) requires for the requested lock, and
// takes an NL lock on it. ESTALE means that the file was removed between these steps.
func (o *options) openForRange(file string) (int, error) {
	ctx, endRequest := context.WithCancel(context.Background())
	defer endRequest()
	fd, err := o.openWithTimeout(func() (int, error) { return lockfile.OpenKey(ctx, file, unix.O_NONBLOCK) })
	if errors.Is(err, errNoResponse) || errors.Is(err, unix.ENOLCK) {
		return 0, o.requestError(file, err)
	} else if err != nil {
		return 0, fileError(file, err)
	}

	if o.requestedMode() == queue.EX {
		defer unix.Close(fd) // it keeps a new key file alive
		name := file
		if control.IsAlias(file + "@nl") { // in this mount view, a plain open for writing would take EX
			name += "@nl"
		}
		fd, err = o.openWithTimeout(func() (int, error) {
			return WithSignalsBlocked(func() (int, error) { return unix.Open(name, unix.O_RDWR|unix.O_CLOEXEC, 0) })
		})
		if errors.Is(err, errNoResponse) {
			return 0, o.requestError(file, err)
		} else if errors.Is(err, unix.ENOENT) && isMissing(file) {
			return 0, unix.ESTALE
		} else if err != nil {
			return 0, openError(file, err)
		} else if name != file {
			return fd, nil
		}
	}

	if _, err := WithSignalsBlocked(func() (ioc.Request, error) {
		return ioc.Lock(fd, ioc.Request{Mode: uint32(queue.NL), Flags: ioc.Expedite, Wait: cmp.Or(o.waitFlags.remaining(), o.waitFlags.tryLockLimit())})
	}); err != nil {
		unix.Close(fd)
		return 0, o.requestError(file, err)
	}
	return fd, nil
}

// lockRange locks the byte range on fd, or unlocks it if -u was passed. The given name is used for
// the file in error messages.
func (o *options) lockRange(fd int, name string) error {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: int64(o.byteRange.start), Len: int64(o.byteRange.length)}
	if o.unlock {
		lock.Type = unix.F_UNLCK
	} else if o.requestedMode() == queue.PR {
		lock.Type = unix.F_RDLCK
	}

	command := unix.F_OFD_SETLKW
	if o.waitFlags.NoWait {
		command = unix.F_OFD_SETLK
	} else if o.waitFlags.Limit > 0 {
		o.timeLimit = time.After(o.waitFlags.remaining())
	}

	if _, err := WithSignalsBlocked(cancellable(&o.cancellation, func() (any, error) {
		return nil, unix.FcntlFlock(uintptr(fd), command, &lock)
	})); errors.Is(err, unix.EBADF) {
		return &exit.Error{Op: "run", Path: name, What: "not open in a mode that allows this byte-range lock", Code: exit.Refused, Err: err,
			Do: "open the file for reading for -s, and for writing otherwise"}
	} else if err != nil {
		return o.requestError(name, err)
	}
	return nil
}
