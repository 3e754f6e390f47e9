package chaos

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"

	"golang.org/x/sys/unix"

	lockfs "github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/clientproc"
)

// This file contains the workloads that take locks.

func (p *process) lockPath() string  { return filepath.Join(p.lockDir, countFile) }
func (p *process) posixPath() string { return filepath.Join(p.posixDir, countFile) }

func countByOpen(p *process) error { return withFile(p.lockPath(), unix.O_RDWR, addOne) }

func countByTry(p *process) error {
	err := withFile(p.lockPath(), unix.O_RDWR|unix.O_NONBLOCK, addOne)
	if errors.Is(err, unix.EAGAIN) {
		clientproc.Print(doneLine)
		return nil
	}
	return err
}

func countByFlock(p *process) error {
	return withFile(p.posixPath(), unix.O_RDWR, func(fd int) error {
		if err := unix.Flock(fd, unix.LOCK_EX); err != nil {
			return os.NewSyscallError("flock", err)
		}
		return errors.Join(addOne(fd), os.NewSyscallError("unlock", unix.Flock(fd, unix.LOCK_UN)))
	})
}

// countByHeldAlias locks and reads the counter through one descriptor, and writes it through another.
func countByHeldAlias(p *process) error {
	return withFile(p.lockPath()+"@ex", unix.O_RDONLY, func(lock int) error {
		return withFile(p.lockPath()+"@pw,held", unix.O_WRONLY, func(writer int) error {
			return copyPlusOne(lock, writer)
		})
	})
}

// countByMapping increments the counter through a shared mapping, and relies on the unlock to
// commit it.
func countByMapping(p *process) error {
	return withFile(p.posixPath(), unix.O_RDWR, func(fd int) error {
		if err := unix.Flock(fd, unix.LOCK_EX); err != nil {
			return os.NewSyscallError("flock", err)
		}

		// This first increment also extends the file to the size of the mapping.
		if err := addOne(fd); err != nil {
			return err
		}

		page, err := unix.Mmap(fd, 0, 9, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		if err != nil {
			return os.NewSyscallError("mmap", err)
		}
		value, err := addOneInMemory(page)
		if err == nil {
			err = os.NewSyscallError("unlock", unix.Flock(fd, unix.LOCK_UN))
		}

		sleepAbout(holdTime) // let the next holder read before munmap(2) commits it too
		if err = cmp.Or(err, unix.Munmap(page), os.NewSyscallError("fsync", unix.Fsync(fd))); err == nil {
			clientproc.Print("%s%s %s", storedPrefix, countFile, value)
		}
		return err
	})
}

func addOneInMemory(page []byte) (value []byte, err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if recover() != nil { // from SIGBUS
			err = os.NewSyscallError("read", unix.EIO)
		}
	}()
	value, err = nextCount(bytes.Clone(page))
	copy(page, value)
	return value, err
}

func countByRange(command int) func(*process) error {
	return func(p *process) error {
		return withFile(p.posixPath(), unix.O_RDWR, func(fd int) error {
			set := func(kind int16) error {
				return os.NewSyscallError("fcntl", unix.FcntlFlock(uintptr(fd), command, &unix.Flock_t{Type: kind}))
			}
			if err := set(unix.F_WRLCK); err != nil {
				return err
			}
			return errors.Join(addOne(fd), set(unix.F_UNLCK))
		})
	}
}

func countByIoctl(p *process) error {
	return withFile(p.posixPath(), unix.O_RDWR, func(fd int) error {
		if _, err := ioc.Lock(fd, ioc.Request{Mode: uint32(lockfs.EX)}); err != nil {
			return os.NewSyscallError("request", err)
		}
		return addOne(fd)
	})
}

func countByAsyncOpen(p *process) error {
	return withFile(p.lockPath()+"@ex,async", unix.O_RDWR, func(fd int) error {
		if _, err := unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, -1); err != nil {
			return os.NewSyscallError("poll", err)
		}
		return addOne(fd)
	})
}

func countByConversion(p *process) error {
	return withFile(p.lockPath()+"@nl", unix.O_RDWR, func(fd int) error {
		for _, mode := range []lockfs.Mode{lockfs.PR, lockfs.NL, lockfs.EX} {
			if _, err := ioc.Convert(fd, ioc.Request{Mode: uint32(mode)}); err != nil {
				return os.NewSyscallError("convert", err)
			}
		}
		return addOne(fd)
	})
}

// countByPersistentLock increments the counter under a persistent lock. If its request times out,
// it adopts and releases any orphan lock that a failed host or worker has left behind.
func countByPersistentLock(p *process) error {
	countAndEnd := func(fd int) error {
		return errors.Join(addOne(fd), os.NewSyscallError("end persistence", ioc.EndPersistence(fd)))
	}
	err := withFile(p.lockPath()+"@ex,persistent,wait=1s", unix.O_RDWR, countAndEnd)
	if !errors.Is(err, unix.ETIMEDOUT) {
		return err
	}

	err = withFile(p.lockPath()+"@ex,adopt", unix.O_RDWR, func(int) error {
		clientproc.Print(adoptedLine)
		return nil
	})
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EAGAIN) {
		return nil
	}
	return err
}

func countByClient(p *process) error {
	return addOneAndUnlock(lockfs.Lock(context.Background(), p.lockPath(), lockfs.EX))
}

func countInSlot(p *process) error {
	return addOneAndUnlock(lockfs.LockSlot(context.Background(), filepath.Join(p.lockDir, "pool"), 2))
}

// countInPersistentSlot increments a counter in a semaphore slot, under a persistent lock. It then
// orphans the lock, adopts it, and increments the counter again before unlocking. It is not an
// error if another worker on the same host adopts the lock first.
func countInPersistentSlot(p *process) error {
	pool := filepath.Join(p.lockDir, "pool")
	l, err := lockfs.LockSlot(context.Background(), pool, 2, ioc.Persistent)
	if err != nil {
		return err
	}
	err = addOneToLock(l)
	if l.Leave(); err != nil {
		return err
	}

	for {
		switch l, err := lockfs.LockSlot(context.Background(), pool, 2, ioc.Adopt); {
		case errors.Is(err, lockfs.ErrBusy):
			sleepAbout(holdTime)
		case errors.Is(err, lockfs.ErrNoOrphanLock):
			return nil
		default:
			return addOneAndUnlock(l, err)
		}
	}
}

func addOneAndUnlock(l *lockfs.HeldLock, err error) error {
	if err != nil {
		return err
	}
	defer l.Unlock()
	return addOneToLock(l)
}

func addOneToLock(l *lockfs.HeldLock) error {
	value, err := l.Value()
	if err == nil {
		value, err = nextCount(value)
	}
	if err == nil {
		err = l.SetValue(value)
	}
	if err == nil {
		clientproc.Print("%s%s %s", storedPrefix, filepath.Base(l.Path()), value)
	}
	return err
}

// countByUpdate increments two copies of the counter in one transaction, after checking that they
// match.
func countByUpdate(p *process) error {
	var next []byte
	err := lockfs.Update(context.Background(), p.lockDir, func(tx *lockfs.Tx) error {
		value, err := tx.Get(countFile)
		duplicate, duplicateErr := tx.Get("duplicate")
		if err := errors.Join(err, duplicateErr); err != nil {
			return err
		}
		if !bytes.Equal(value, duplicate) {
			return fmt.Errorf("the values are %q and %q", value, duplicate)
		}
		next, err = nextCount(value)
		tx.Set(countFile, next)
		tx.Set("duplicate", next)
		return err
	})
	if err == nil {
		clientproc.Print("%s%s %s", storedPrefix, countFile, next)
	}
	return err
}

// keepLock is the workload that acquires one lock and never releases it. Each step checks that the
// lock's fencing token has not changed.
func keepLock(p *process) (err error) {
	if p.fd == 0 {
		if p.fd, err = clientproc.Open(filepath.Join(p.lockDir, p.name), unix.O_RDWR|unix.O_CREAT); err != nil {
			return os.NewSyscallError("open", err)
		}
	}
	t, err := ioc.TokenOf(p.fd)
	if err != nil {
		return os.NewSyscallError("token", err)
	}
	if p.token != 0 && p.token != t.Token {
		return fmt.Errorf("%sthe token is %d, and was %d", wrongPrefix, t.Token, p.token)
	}
	p.token = t.Token
	clientproc.Print(doneLine)
	return nil
}
