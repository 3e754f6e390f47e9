package client

import (
	"errors"
	"fmt"
)

// A failed call returns an *fs.PathError that matches one of these, the error of the context, or an
// errno.
var (
	// ErrBusy says that a request which may not wait would have to wait.
	ErrBusy = errors.New("held by another process")
	// ErrDeadlock says that the wait would never end. Release a lock and try again.
	ErrDeadlock = errors.New("waiting would deadlock")
	ErrLost     = errors.New("the lock was lost") // see HeldLock.Lost
	// ErrUnlocked says that a method was called after Unlock.
	ErrUnlocked = errors.New("the lock was released")
	// ErrDisconnected says that this host has no contact with its cluster, or that its daemon has
	// ended.
	ErrDisconnected = errors.New("this host has no contact with its cluster")
	// ErrNotMounted says that the path is not in a lockfs mount.
	ErrNotMounted = errNotMounted
	// ErrSlotsNotSet says that the directory has no number of slots yet. Only its owner and root
	// can set that number.
	ErrSlotsNotSet = errors.New("the number of slots is not set")
	// ErrView says that the mount has the dlmfs view, which this package does not support.
	ErrView         = errView
	ErrNoOrphanLock = errors.New("there is no orphan lock")               // for ioc.Adopt
	ErrChanged      = errors.New("the value changed after it was read")   // see Update
	ErrFormatLevel  = errors.New("the cluster's format level is too low") // see lockfs upgrade
	// ErrTimeout says that Locks did not get a lock in time. The error also matches
	// context.DeadlineExceeded.
	ErrTimeout = errors.New("the lock was not granted in time")
	// ErrOldDaemon says that the daemon does not support Locks.
	ErrOldDaemon = errors.New("the lockfs daemon is too old: locks by key need version 0.7 or later")
	// ErrUnsupported is the error of every call that needs a mount, on systems other than Linux.
	ErrUnsupported = fmt.Errorf("%w: lockfs runs only on Linux; use client.NewFakeLocks in tests", errors.ErrUnsupported)
)

// MaxSlots is the highest number of slots of a directory.
const MaxSlots = 1 << 20

// A SlotCountError says that a directory does not have the requested number of slots.
type SlotCountError struct{ Requested, Actual int }

func (e *SlotCountError) Error() string {
	return fmt.Sprintf("it has %d slots, not %d", e.Actual, e.Requested)
}
