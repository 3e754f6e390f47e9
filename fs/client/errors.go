package client

import (
	"errors"
	"fmt"
	"syscall"
)

// A failed call returns an *fs.PathError that wraps one of these errors, the context's error, or an
// errno. Use errors.Is to test for them.
var (
	// ErrBusy means that a non-blocking request could not be granted immediately.
	ErrBusy = errors.New("held by another process")
	// ErrDeadlock means that the request would wait forever. Release a lock and try again.
	ErrDeadlock = errors.New("waiting would deadlock")
	ErrLost     = errors.New("the lock was lost") // see HeldLock.Lost
	// ErrUnlocked means that a method was called after Unlock.
	ErrUnlocked = errors.New("the lock was released")
	// ErrDisconnected means that this host cannot reach its cluster, or that its daemon has exited.
	// [Locks] also returns it if the daemon is shutting down or has reached a limit on locks.
	ErrDisconnected = errors.New("this host has no contact with its cluster")
	// ErrNotMounted means that the path is not in a lockfs mount.
	ErrNotMounted = errNotMounted
	// ErrSlotsNotSet means that the directory's number of slots has not been set, and that the
	// caller may not set it. Only the directory's owner and root can.
	ErrSlotsNotSet = errors.New("the number of slots is not set")
	// ErrView means that the mount uses the dlmfs view, which this package does not support.
	ErrView         = errView
	ErrNoOrphanLock = errors.New("there is no orphan lock")               // for ioc.Adopt
	ErrChanged      = errors.New("the value changed after it was read")   // see Update
	ErrFormatLevel  = errors.New("the cluster's format level is too low") // see lockfs upgrade
	// ErrTimeout means that [Locks] did not get a lock in time. The error also matches
	// context.DeadlineExceeded.
	ErrTimeout = errors.New("the lock was not granted in time")
	// ErrOldDaemon means that this host's daemon, or the cluster's format level, is too old for
	// [Locks], [Slots] and the Follow functions. It also matches ErrUnsupported.
	ErrOldDaemon error = oldDaemonError{}
	// ErrUnsupported is returned on systems other than Linux by every call that needs a mount.
	ErrUnsupported = fmt.Errorf("%w: lockfs runs only on Linux; use client.NewFakeLocks in tests", errors.ErrUnsupported)
)

type oldDaemonError struct{}

func (oldDaemonError) Error() string {
	return "this package needs lockfs 0.13 at format level 6; upgrade the daemons, and run lockfs upgrade --now"
}

func (oldDaemonError) Unwrap() error { return ErrUnsupported }

// isOutage reports whether an error can end with a restart of the daemon or the end of a partition.
func isOutage(err error) bool {
	return errors.Is(err, ErrDisconnected) || errors.Is(err, ErrNotMounted)
}

// isShortage reports whether an error can end once other work has freed descriptors or memory.
func isShortage(err error) bool {
	errno, _ := errors.AsType[syscall.Errno](err)
	return errno == syscall.EMFILE || errno == syscall.ENFILE || errno == syscall.ENOMEM || errno == syscall.ENOBUFS
}

// MaxSlots is the maximum number of slots in a directory.
const MaxSlots = 1 << 20

// A SlotCountError reports that a directory has a different number of slots than requested.
type SlotCountError struct{ Requested, Actual int }

func (e *SlotCountError) Error() string {
	return fmt.Sprintf("it has %d slots, not %d", e.Actual, e.Requested)
}
