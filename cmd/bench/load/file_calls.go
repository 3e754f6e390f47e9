package load

import (
	"errors"
	"fmt"
	"unsafe"

	"golang.org/x/sys/unix"
)

// onFile sets up a workload in which each worker repeats one operation on its own 64-byte file. The
// callback must return that operation. It receives the file's path and an open descriptor that
// holds no lock.
func (t *workerRound) onFile(call func(path *byte, fd uintptr) func() unix.Errno) (workloadSteps, error) {
	c, ok := t.client.(*fileClient)
	if !ok {
		return workloadSteps{}, errors.New("this workload needs a file system")
	}
	value, err := c.Value(t.ownName(t.Worker))
	if err != nil {
		return workloadSteps{}, err
	}

	v := value.(*fileValue)
	op := call(v.path, v.fd)
	repeated := func() error {
		if errno := op(); errno != 0 {
			return fmt.Errorf("%s: %w", v.name, errno)
		}
		return nil
	}
	a := workloadSteps{
		run:     func(o *workerResult) error { return t.repeat(o, repeated) },
		cleanUp: func() { _ = v.Remove() },
	}

	if err := errors.Join(v.Write(make([]byte, valueSize)), warmUp(repeated)); err != nil {
		a.cleanUp()
		return workloadSteps{}, err
	}
	return a, nil
}

func prepareFlock(t *workerRound) (workloadSteps, error) {
	return t.onFile(func(_ *byte, fd uintptr) func() unix.Errno {
		return func() unix.Errno {
			if _, _, errno := unix.RawSyscall(unix.SYS_FLOCK, fd, unix.LOCK_EX, 0); errno != 0 {
				return errno
			}
			_, _, errno := unix.RawSyscall(unix.SYS_FLOCK, fd, unix.LOCK_UN, 0)
			return errno
		}
	})
}

func prepareRead(t *workerRound) (workloadSteps, error) {
	p := make([]byte, valueSize)
	return t.onFile(func(_ *byte, fd uintptr) func() unix.Errno {
		return func() unix.Errno {
			_, _, errno := unix.RawSyscall6(unix.SYS_PREAD64, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)), 0, 0, 0)
			return errno
		}
	})
}

func prepareCat(t *workerRound) (workloadSteps, error) {
	p := make([]byte, valueSize)
	return t.onFile(func(path *byte, _ uintptr) func() unix.Errno {
		return func() unix.Errno {
			fd, errno := openFile(path, unix.O_RDONLY)
			if errno != 0 {
				return errno
			}
			_, _, errno = unix.RawSyscall(unix.SYS_READ, fd, uintptr(unsafe.Pointer(&p[0])), uintptr(len(p)))
			closeFD(fd)
			return errno
		}
	})
}

func prepareStat(t *workerRound) (workloadSteps, error) {
	var st unix.Stat_t
	return t.onFile(func(path *byte, _ uintptr) func() unix.Errno {
		return func() unix.Errno {
			at := unix.AT_FDCWD
			_, _, errno := unix.RawSyscall6(unix.SYS_NEWFSTATAT, uintptr(at), uintptr(unsafe.Pointer(path)), uintptr(unsafe.Pointer(&st)), 0, 0, 0)
			return errno
		}
	})
}
