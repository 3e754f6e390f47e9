package chaos

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strconv"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/clientproc"
)

// This file contains the workloads that create, rename and remove files, or watch for such changes.

// moveNames creates, renames and removes a subdirectory of a directory that all hosts modify.
func moveNames(p *process) error {
	path := filepath.Join(p.posixDir, p.name)
	if err := unix.Mkdir(path, 0o755); err != nil {
		return os.NewSyscallError("mkdir", err)
	}
	if err := unix.Rename(path, path+".done"); err != nil {
		return os.NewSyscallError("rename", err)
	}
	if err := unix.Rmdir(path + ".done"); err != nil {
		return os.NewSyscallError("rmdir", err)
	}
	clientproc.Print(doneLine)
	return nil
}

// useLockFile creates and locks a lock file, and removes it afterwards. All workers use the same
// path.
func useLockFile(p *process) error {
	path := filepath.Join(p.lockDir, "lock")
	if err := withFile(path, unix.O_RDWR|unix.O_CREAT, func(int) error { return nil }); err != nil {
		return err
	}
	if err := unix.Unlink(path); err != nil && !errors.Is(err, unix.EBUSY) && !errors.Is(err, unix.ENOENT) {
		return os.NewSyscallError("unlink", err)
	}
	clientproc.Print(doneLine)
	return nil
}

// countByLink increments the counter, using a link as the lock. A worker takes the lock by linking
// the name "lock" to a file of its own, alternating between hard and symbolic links. The link
// survives a crash, so a restarted worker may find that it already holds the lock.
func countByLink(p *process) error {
	own, lock := filepath.Join(p.posixDir, p.host+"."+strconv.Itoa(os.Getuid())), filepath.Join(p.posixDir, "lock")
	var mine, holder unix.Stat_t
	// O_SYNC waits for any operations that the previous process left in flight.
	if err := withFile(own, unix.O_RDONLY|unix.O_CREAT|unix.O_SYNC, func(fd int) error { return unix.Fstat(fd, &mine) }); err != nil {
		return err
	}

	var err error
	if p.steps%2 == 0 {
		err = unix.Link(own, lock)
	} else {
		// An absolute target would send the workers of other hosts through this host's mount.
		err = unix.Symlink(filepath.Base(own), lock)
	}
	switch {
	case errors.Is(err, unix.EEXIST):
		if err := unix.Stat(lock, &holder); err != nil && !errors.Is(err, unix.ENOENT) {
			return os.NewSyscallError("stat", err)
		}
		if holder.Ino != mine.Ino {
			clientproc.Print(doneLine)
			return nil
		}
	case err != nil:
		return os.NewSyscallError("link", err)
	}

	if err := withFile(p.posixPath(), unix.O_RDWR, addOne); err != nil {
		return err
	}
	return os.NewSyscallError("unlink", unix.Unlink(lock))
}

// awaitInotify creates a file through the `posix` view, and waits for the inotify event in the
// `lock` view. The kernel does not generate events across mounts, so the daemon must emit this one,
// as it does for a change made on another host.
func awaitInotify(p *process) (err error) {
	if p.fd == 0 {
		if err := unix.Mkdir(filepath.Join(p.lockDir, p.name), 0o755); err != nil {
			return os.NewSyscallError("mkdir", err)
		}
		if p.fd, err = unix.InotifyInit1(unix.IN_CLOEXEC); err != nil {
			return os.NewSyscallError("inotify_init", err)
		}
		if _, err := unix.InotifyAddWatch(p.fd, filepath.Join(p.lockDir, p.name), unix.IN_CREATE); err != nil {
			return os.NewSyscallError("inotify_add_watch", err)
		}
	}
	return p.makeNameAndAwait("\x00")
}

// awaitNotice creates a file through the `posix` view, and waits for the notice about its creation.
// It reads the notice from the directory's @events stream in the `lock` view.
func awaitNotice(p *process) (err error) {
	if p.fd == 0 {
		if err := unix.Mkdir(filepath.Join(p.lockDir, p.name), 0o755); err != nil {
			return os.NewSyscallError("mkdir", err)
		}
		if p.fd, err = clientproc.Open(filepath.Join(p.lockDir, p.name+"@events"), unix.O_RDONLY); err != nil {
			return os.NewSyscallError("open", err)
		}
	}
	return p.makeNameAndAwait("\n")
}

// makeNameAndAwait creates a file, waits for an event about it, and then removes the file. It reads
// events from p.fd, which is an inotify descriptor or a notice stream. `end` is the character that
// terminates a file name in those events.
func (p *process) makeNameAndAwait(end string) error {
	name := "step-" + strconv.Itoa(p.steps)
	path := filepath.Join(p.posixDir, p.name, name)
	if err := unix.Mknod(path, unix.S_IFREG|0o644, 0); err != nil {
		return os.NewSyscallError("mknod", err)
	}

	for events := make([]byte, 16<<10); ; {
		// An inotify descriptor stays open if the daemon dies, so check the mount while waiting.
		ready, err := unix.Poll([]unix.PollFd{{Fd: int32(p.fd), Events: unix.POLLIN}}, 500)
		n := 0
		if err == nil && ready > 0 {
			n, err = unix.Read(p.fd, events)
		} else if err == nil {
			err = p.checkMount()
		}
		if err != nil {
			return os.NewSyscallError("wait for the event", err)
		}
		if bytes.Contains(events[:n], []byte(name+end)) {
			break
		}
	}

	if err := unix.Unlink(path); err != nil {
		return os.NewSyscallError("unlink", err)
	}
	clientproc.Print(doneLine)
	return nil
}

// checkMount returns an error if the mount on which the worker started has been disconnected.
func (p *process) checkMount() error { return unix.Fstatfs(p.dirFD, new(unix.Statfs_t)) }
