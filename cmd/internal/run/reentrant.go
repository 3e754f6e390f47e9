package run

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

// JoinOrLock returns a descriptor that holds EX on path. Like `lockfs run --reentrant`, it shares a
// lock that the caller already holds. op is the command name to use in messages.
func JoinOrLock(op, path string, waiting WaitFlags) (fd int, err error) {
	commandStart = time.Now() // the command may have spent a long time reading its input
	o := options{commandName: op, waitFlags: waiting}
	var h acquiredLock
	err = o.retryThroughOutage(path, func() (err error) {
		h, err = o.joinOrAcquireLock(path)
		if errors.Is(err, unix.EACCES) { // for example, on another user's sticky directory
			o.ttl = ioc.UpdateTTL
			if brief, briefErr := o.acquireLock(path); !errors.Is(briefErr, unix.EACCES) {
				h, err = brief, briefErr
			}
		}
		return err
	})
	if e, ok := errors.AsType[*exit.Error](err); ok {
		e.Op = op
	}
	return h.fd, err
}

// joinOrAcquireLock implements --reentrant. If this process has inherited a suitable lock on path,
// or runs under a `lockfs run` that holds one, joinOrAcquireLock shares that lock. Otherwise it
// calls acquireLock.
func (o *options) joinOrAcquireLock(path string) (acquiredLock, error) {
	file, err := lockFileOf(path)
	if err != nil {
		return acquiredLock{}, err
	}
	descriptors, err := ownDescriptors()
	if err != nil {
		return acquiredLock{}, &exit.Error{Op: "run", Path: path, What: "cannot list the descriptors of this process: " + err.Error(),
			Code: exit.OS}
	}

	copies := copyEnclosingDescriptors()
	fd, err := o.findCoveringLock(resolveKey(path), append(descriptors, copies...))
	for _, c := range copies {
		if c != fd {
			unix.Close(c)
		}
	}
	switch {
	case err != nil:
		return acquiredLock{}, err
	case fd < 0:
		return o.acquireLock(path)
	}

	l, err := client.Inherited(fd)
	if err != nil {
		return acquiredLock{}, exit.Of("run", file, err)
	}
	if o.closeInChild {
		unix.CloseOnExec(fd)
	}
	if o.verbose {
		output.Linef(os.Stderr, "lockfs: run %s: joined the lock in %v", file, l.Mode())
	}
	return acquiredLock{fd: fd, path: file, mode: queue.Mode(l.Mode()), token: l.Token(), isJoined: true, events: l}, nil
}

// findCoveringLock searches the given descriptors for a lock on path that is at least as strong as
// the requested mode. It returns that lock's descriptor, or -1 if there is none.
//
// With -1, a nil error means that the caller may take a lock of its own. The error is non-nil if
// one of the descriptors has lost its lock on path, or holds a lock that would block the caller.
func (o *options) findCoveringLock(path string, descriptors []int) (int, error) {
	m, rel, err := control.Locate("run", path)
	if err != nil {
		return -1, err
	}
	resource := filepath.Join("/", rel)
	wanted := o.requestedMode()
	if control.IsLockFile(path) {
		resource = filepath.Dir(strings.TrimPrefix(resource, "/.lockfs/tree"))
	}
	var file unix.Stat_t
	hasLinks := unix.Stat(path, &file) == nil && file.Nlink > 1 // a lock may report another of its names

	var obstacle error
	for _, fd := range m.DescriptorsOfDaemon("run", descriptors) {
		info, err := WithSignalsBlocked(func() (ioc.Info, error) { return ioc.InfoOf(fd) })
		isSameFile := info.Path == resource || (hasLinks && info.Ino == file.Ino)
		switch held := queue.Mode(info.Mode); {
		case err != nil || !isSameFile:
			// Not a lock file, or a different one.
		case info.State == ioc.LostLock:
			obstacle = &exit.Error{Op: "run", Path: path, What: "the lock to join was lost", Do: "see lockfs status", Code: exit.Lost}
		case held.Covers(wanted):
			return fd, nil
		case held != queue.None && !queue.Compatible(held, wanted):
			obstacle = &exit.Error{Op: "run", Path: path, What: fmt.Sprintf("the lock to join has mode %v, which does not cover %v", held, wanted),
				Do: fmt.Sprintf("take the outer lock in %v", queue.Join(held, wanted)), Code: exit.Refused}
		}
	}
	return -1, obstacle
}

// ownDescriptors returns the open descriptors of this process.
func ownDescriptors() ([]int, error) {
	entries, err := os.ReadDir("/proc/self/fd")
	var descriptors []int
	for _, e := range entries {
		if fd, err := strconv.Atoi(e.Name()); err == nil {
			descriptors = append(descriptors, fd)
		}
	}
	return descriptors, err
}
