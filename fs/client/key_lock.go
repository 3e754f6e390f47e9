package client

import (
	"context"
	"errors"
	"sync/atomic"
)

// A KeyLock is a lock held on a key of [Locks], on its whole directory, or on one of [Slots]. It is
// safe for concurrent use.
type KeyLock struct {
	locks      *Locks
	name       string
	options    LockOptions
	held       heldKey
	conversion chan struct{} // has a value while a conversion or a renewal is in progress

	// mode is what the application can rely on. The lock is stronger while a late upgrade is undone.
	mode atomic.Uint32
}

func newKeyLock(locks *Locks, name string, o LockOptions, held heldKey) *KeyLock {
	l := &KeyLock{locks: locks, name: name, options: o, held: held, conversion: make(chan struct{}, 1)}
	l.mode.Store(uint32(held.Mode()))
	return l
}

// heldKey is the implementation behind a KeyLock: a *channelLock, or a *fakeLock in tests.
type heldKey interface {
	Mode() Mode
	Slot() int
	Blocked() <-chan struct{}
	Token() uint64
	Value() ([]byte, error)
	SetValue([]byte) error
	Context(context.Context) (context.Context, context.CancelFunc)
	Err() error
	Unlock()
	// startUnlock is the first half of Unlock. It returns true to its first caller, who may then call
	// awaitUnlock. That returns false if it gave up waiting for the daemon.
	startUnlock() bool
	awaitUnlock() bool
	readValidity() bool
	taskMember() *taskMember
	// afterLoss calls report if the lock is lost before stop is called. report must not block.
	afterLoss(report func(reason error)) (stop func())
	// knownEnd returns the reason for a loss, ErrUnlocked or nil, without asking the daemon.
	knownEnd() error
	// convertKey changes the mode to o.Mode. It waits for a frozen daemon.
	convertKey(ctx context.Context, o LockOptions) error
	// restartTTL makes the lock expire o.TTL from now. It waits for a frozen daemon.
	restartTTL(o LockOptions) error
	// giveUp reports the lock as lost.
	giveUp(reason error)
	// markUnfinished makes Unlock mark the value invalid, if the mode is PW or EX.
	markUnfinished()
}

// Token returns the fencing token, which is higher than that of every earlier holder. It is 0
// unless the mode is PW or EX.
func (l *KeyLock) Token() uint64 {
	if !l.Mode().writes() {
		return 0
	}
	return l.held.Token()
}

// Value returns the key's value, which is empty if it has none.
func (l *KeyLock) Value() ([]byte, error) { return l.held.Value() }

// Valid reports whether all work under PW or EX has ended normally since the value was last set.
// Work ends normally if the function passed to Do returns nil, or if you call Unlock, even from a
// deferred call during a panic. An error, a panic, an exit and the loss of the lock all mark the
// value invalid, and only SetValue clears the mark.
//
// A key without a file has no history, so a new key is invalid unless LocksOptions.KeepValues is
// set. Valid also returns false once this lock is lost or released.
func (l *KeyLock) Valid() bool { return l.held.readValidity() }

// SetValue replaces the key's value, which outlives the lock unless it is a leader's. It needs PW
// or EX. Set an empty value to let the key's file go with its last lock.
func (l *KeyLock) SetValue(value []byte) error { return l.held.SetValue(value) }

// Context returns a context that is canceled when the lock is released, lost or about to be lost.
// See [HeldLock.Context].
func (l *KeyLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return l.held.Context(parent)
}

// Blocked returns a channel that receives a value when another request has to wait for this lock,
// even one that was made before the call. The holder can then finish early. Several requests may be
// coalesced into one value, and try-locks send none. After a conversion, the channel has a value
// only if the new mode blocks a request too. A loss sends no value, so also wait for the context.
func (l *KeyLock) Blocked() <-chan struct{} { return l.held.Blocked() }

// Err returns an error that matches ErrLost if the lock was lost, and otherwise nil.
func (l *KeyLock) Err() error { return l.held.Err() }

// Unlock releases the lock and returns the result of Err. It may be called more than once.
func (l *KeyLock) Unlock() error {
	l.held.Unlock()
	return l.held.Err()
}

func (l *KeyLock) markUnfinished() {
	if l.options.InvalidateOnError {
		l.held.markUnfinished()
	}
}

// lockOrSet is a *KeyLock, a *DirectoryLock or a *LockSet.
type lockOrSet interface {
	Context(context.Context) (context.Context, context.CancelFunc)
	Unlock() error
	// markUnfinished notes that the work has failed. It has no effect after Unlock.
	markUnfinished()
}

// runAndUnlock calls the given function and then releases the lock. It returns the function's error
// and, if the lock was lost, the reason for the loss. If the context was canceled because the lease
// was about to expire, that counts as a loss too, because the function may have stopped early.
func runAndUnlock[L lockOrSet](ctx context.Context, l L, work func(context.Context, L) error) (err, loss error) {
	defer func() { // in case work panics or calls runtime.Goexit
		l.markUnfinished()
		_ = l.Unlock()
	}()
	ctx, cancel := l.Context(ctx)
	defer cancel()
	if err = work(ctx, l); err != nil {
		l.markUnfinished()
	}
	cause := context.Cause(ctx)
	if loss = l.Unlock(); loss == nil && errors.Is(cause, ErrLost) {
		loss = cause
	}
	return err, loss
}
