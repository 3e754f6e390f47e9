package client

import (
	"errors"
	"fmt"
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
	// ErrOldDaemon means that the daemon is too old to support [Locks].
	ErrOldDaemon = errors.New("the lockfs daemon is too old: locks by key need version 0.7 or later")
	// ErrUnsupported is returned on systems other than Linux by every call that needs a mount. It
	// also matches the error of a call that needs a newer daemon.
	ErrUnsupported = fmt.Errorf("%w: lockfs runs only on Linux; use client.NewFakeLocks in tests", errors.ErrUnsupported)
)

// An oldDaemonError names a call or an option that needs a daemon of version 0.10.
type oldDaemonError string

func (e oldDaemonError) Error() string {
	return string(e) + " needs lockfs 0.10 or later; upgrade the daemon"
}

func (oldDaemonError) Unwrap() error { return ErrUnsupported }

// A noListingsError means that the daemon is too old for the calls that follow a whole directory.
type noListingsError struct{}

func (noListingsError) Error() string {
	return "following a directory needs lockfs 0.12 or later; upgrade the daemon"
}

func (noListingsError) Unwrap() error { return ErrUnsupported }

// isOutage reports whether an error can end with a restart of the daemon or the end of a partition.
func isOutage(err error) bool {
	return errors.Is(err, ErrDisconnected) || errors.Is(err, ErrNotMounted)
}

// MaxSlots is the maximum number of slots in a directory.
const MaxSlots = 1 << 20

// A SlotCountError reports that a directory has a different number of slots than requested.
type SlotCountError struct{ Requested, Actual int }

func (e *SlotCountError) Error() string {
	return fmt.Sprintf("it has %d slots, not %d", e.Actual, e.Requested)
}
