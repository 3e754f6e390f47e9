package posix

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"
)

// concurrentTasks are the tasks that processes on several hosts run concurrently in one directory.
// Each returns an error if it sees a result that is impossible on a local disk.
var concurrentTasks = map[string]func(m concurrentTask) error{
	"create":    (concurrentTask).create,
	"exclusive": (concurrentTask).exclusive,
	"replace":   (concurrentTask).replace,
	"directory": (concurrentTask).directory,
}

// concurrentTask holds the parameters of a task that one process runs. Each task is a method of
// this type, and is listed in concurrentTasks.
type concurrentTask struct {
	rounds int
	dir    string // the shared directory
	local  string // a directory on a local disk, used to detect violations of mutual exclusion
	name   string // this process's name
}

// concurrentTaskProgram runs the named task from concurrentTasks. The other arguments become the
// fields of [concurrentTask], in order.
//
// Arguments: TASK ROUNDS DIR LOCAL-DIR NAME
func concurrentTaskProgram(args []string) int {
	rounds, err := strconv.Atoi(args[1])
	if err != nil {
		fmt.Println(err)
		return 2
	}
	if err := concurrentTasks[args[0]](concurrentTask{rounds, args[2], args[3], args[4]}); err != nil {
		fmt.Println(args[0], args[4], err)
		return 1
	}
	return 0
}

// openFile is open(2), retried on EINTR. Like os.OpenFile, it must retry because the Go runtime
// sends signals to its own threads.
func openFile(path string, flags int, perm uint32) (fd int, err error) {
	for fd, err = unix.Open(path, flags, perm); errors.Is(err, unix.EINTR); fd, err = unix.Open(path, flags, perm) {
	}
	return fd, err
}

// removeFile removes a file. It is not an error if another process has already removed the file, or
// has locked it through the lock view.
func removeFile(path string) error {
	err := unix.Unlink(path)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EBUSY) {
		return nil
	}
	return err
}

// create opens a file with O_CREAT while other processes remove it. The only acceptable error from
// the open is EAGAIN, which means that the file is locked.
func (m concurrentTask) create() error {
	path := filepath.Join(m.dir, "made")
	for range m.rounds {
		fd, err := openFile(path, unix.O_RDWR|unix.O_CREAT|unix.O_NONBLOCK, 0o600)
		if err == nil {
			err = unix.Close(fd)
		}
		if err != nil && !errors.Is(err, unix.EAGAIN) {
			return fmt.Errorf("open: %w", err)
		}
		if rand.IntN(2) == 0 {
			if err := removeFile(path); err != nil {
				return fmt.Errorf("unlink: %w", err)
			}
		}
	}
	return nil
}

// exclusive creates a lock file with O_EXCL. Only one process at a time may succeed.
func (m concurrentTask) exclusive() error {
	path, guard := filepath.Join(m.dir, "lock"), filepath.Join(m.local, "guard")
	for range m.rounds {
		fd, err := openFile(path, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_NONBLOCK, 0o600)
		switch {
		case errors.Is(err, unix.EEXIST), errors.Is(err, unix.EAGAIN):
			continue
		case err != nil:
			return fmt.Errorf("open: %w", err)
		}
		unix.Close(fd)

		in, err := openFile(guard, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600)
		if err != nil {
			return fmt.Errorf("two processes have created the file: %w", err)
		}
		unix.Close(in)
		if err := unix.Unlink(guard); err != nil {
			return err
		}

		for err = unix.Unlink(path); errors.Is(err, unix.EBUSY); err = unix.Unlink(path) {
		}
		if err != nil {
			return fmt.Errorf("unlink of the own file: %w", err)
		}
	}
	return nil
}

// replace renames a new file over an old one and reads the result. The read must always find a
// complete file.
func (m concurrentTask) replace() error {
	path, own := filepath.Join(m.dir, "config"), filepath.Join(m.dir, "config."+m.name)
	for i := range m.rounds {
		if i%2 == 0 {
			if err := os.WriteFile(own, bytes.Repeat([]byte{m.name[0]}, 1+rand.IntN(3000)), 0o600); err != nil {
				return err
			}
			if err := unix.Rename(own, path); err != nil && !errors.Is(err, unix.EBUSY) {
				return fmt.Errorf("rename: %w", err)
			}
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		if len(text) == 0 || len(bytes.Trim(text, string(text[:1]))) != 0 {
			return fmt.Errorf("read %q", text)
		}
	}
	return nil
}

// The directory task implements a lock with rename(2). It creates a non-empty directory under a
// private name and renames it to the shared name. Only one process at a time may succeed.
func (m concurrentTask) directory() error {
	lock, own, guard := filepath.Join(m.dir, "busy"), filepath.Join(m.dir, "busy."+m.name), filepath.Join(m.local, "guard")
	for range m.rounds {
		if err := os.Mkdir(own, 0o700); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(own, m.name), nil, 0o600); err != nil {
			return err
		}

		err := whileBusy(func() error { return unix.Rename(own, lock) })
		if errors.Is(err, unix.ENOTEMPTY) || errors.Is(err, unix.EEXIST) {
			if err := os.RemoveAll(own); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return fmt.Errorf("rename: %w", err)
		}

		in, err := openFile(guard, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL, 0o600)
		if err != nil {
			return fmt.Errorf("two processes have the directory: %w", err)
		}
		unix.Close(in)
		if list, err := os.ReadDir(lock); err != nil || len(list) != 1 || list[0].Name() != m.name {
			return fmt.Errorf("the own directory contains %v, %w", list, err)
		}
		if err := unix.Unlink(guard); err != nil {
			return err
		}

		if err := whileBusy(func() error { return unix.Unlink(filepath.Join(lock, m.name)) }); err != nil {
			return fmt.Errorf("unlink: %w", err)
		}
		// Another process may replace the directory as soon as it is empty.
		if err := whileBusy(func() error { return unix.Rmdir(lock) }); err != nil && !errors.Is(err, unix.ENOTEMPTY) && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("rmdir: %w", err)
		}
	}
	return nil
}

// whileBusy retries a call while it fails with EBUSY. The lock view returns EBUSY if a host does
// not release a cached lock within a second, which can happen on an emulated machine.
func whileBusy(call func() error) error {
	for {
		if err := call(); !errors.Is(err, unix.EBUSY) {
			return err
		}
	}
}
