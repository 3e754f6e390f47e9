package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"time"
)

// Locks provides one lock per key, such as an order ID, backed by a directory. It is safe for
// concurrent use, and goroutines exclude each other just as processes do.
//
// Its requests are exempt from deadlock detection, because the goroutines of a server are
// independent. Set a timeout if you hold several keys at a time.
type Locks struct {
	dir    string
	source keySource
}

// keySource is the implementation behind Locks: a *keyDirectory, or a *FakeLocks in tests. Its
// methods take the name of a key's file.
type keySource interface {
	lock(ctx context.Context, name string, r keyRequest) (heldKey, error)
	isLocked(ctx context.Context, name string) (bool, error)
	readValue(ctx context.Context, name string) ([]byte, error)
}

type keyRequest struct {
	LockOptions
	isLeader bool // see HeldLock.startTerm
}

// LocksOptions configure [OpenLocks].
type LocksOptions struct {
	// KeepValues keeps each key's file, and so its value, until you remove it. By default the
	// directory is ephemeral: a file is deleted when its last lock is released.
	KeepValues bool
	// Lazy defers checking the mount and setting up the directory to the first request, so that a
	// server can start while the daemon is down.
	Lazy bool
}

// LockOptions describe a lock request. The zero value waits for an exclusive lock until the context
// is done.
type LockOptions struct {
	Shared  bool          // take PR instead of EX
	Try     bool          // fail with ErrBusy instead of waiting
	Timeout time.Duration // fail with ErrTimeout after this time; 0 means no limit
	TTL     time.Duration // lose the lock this long after the grant; 0 means never
}

// Lock waits for the lock on a key, and keeps waiting while the cluster has no quorum. If ctx is
// canceled first, the request is withdrawn. If the daemon is not running, the error matches
// ErrDisconnected or ErrNotMounted; calls work again as soon as it has restarted.
func (s *Locks) Lock(ctx context.Context, key string, o LockOptions) (*KeyLock, error) {
	return s.lockKey(ctx, key, keyRequest{LockOptions: o})
}

func (s *Locks) lockKey(ctx context.Context, key string, o keyRequest) (*KeyLock, error) {
	if o.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.Timeout)
		defer cancel()
	}

	var held heldKey
	name, err := KeyName(key)
	switch {
	case err != nil:
	case o.Timeout < 0 || o.TTL < 0:
		err = fmt.Errorf("%w: Timeout and TTL must not be negative", fs.ErrInvalid)
	case ctx.Err() != nil:
		err = ctx.Err()
	default:
		held, err = s.source.lock(ctx, name, o)
	}

	if err != nil {
		return nil, s.keyError("lock", name, err)
	}
	return &KeyLock{held: held, isShared: o.Shared}, nil
}

// Locked reports whether anybody holds the lock on a key. Use it for display, because the answer
// can be stale.
func (s *Locks) Locked(ctx context.Context, key string) (bool, error) {
	name, err := KeyName(key)
	if err != nil {
		return false, s.keyError("inspect", name, err)
	}
	isLocked, err := s.source.isLocked(ctx, name)
	return isLocked, s.keyError("inspect", name, err)
}

// ReadValue reads a key's value without its lock. The result is empty if there is no value.
func (s *Locks) ReadValue(ctx context.Context, key string) ([]byte, error) {
	name, err := KeyName(key)
	if err != nil {
		return nil, s.keyError("read", name, err)
	}
	value, err := s.source.readValue(ctx, name)
	return value, s.keyError("read", name, err)
}

// keyError adds the path of a key's file to an error. It returns nil if err is nil.
func (s *Locks) keyError(op, name string, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w (%w)", ErrTimeout, err)
	}
	return &fs.PathError{Op: op, Path: path.Join(s.dir, name), Err: err}
}

// Do locks a key, calls the given function, unlocks the key, and returns the function's error. The
// function receives the context from [KeyLock.Context]. If the lock was lost before the function
// returned, the error also matches ErrLost, because another process may have held the lock at the
// same time.
func (s *Locks) Do(ctx context.Context, key string, o LockOptions, work func(context.Context, *KeyLock) error) error {
	l, err := s.Lock(ctx, key, o)
	if err != nil {
		return err
	}
	return joinLoss(runAndUnlock(ctx, l, work))
}

// joinLoss combines the results of runAndUnlock into one error.
func joinLoss(err, loss error) error {
	if loss == nil || errors.Is(err, loss) {
		return err
	}
	return errors.Join(loss, err)
}

// campaignPause is how long Lead waits before it campaigns again.
const campaignPause = 200 * time.Millisecond

// Lead elects one leader among all callers with the same key, and runs the given function while
// this caller is the leader. The function must return when its context is canceled. After a lost
// lock or a daemon restart, Lead campaigns again. Lead returns once ctx is done, or once the
// function has returned with the lock still held.
//
// The context is also canceled, with a cause that matches ErrLost, when the daemon starts to shut
// down. The function should return within 2 seconds. After a shutdown or a revocation, the next
// leader waits for it to return, for at most one session TTL.
func (s *Locks) Lead(ctx context.Context, key string, work func(context.Context, *KeyLock) error) error {
	for {
		l, err := s.lockKey(ctx, key, keyRequest{isLeader: true})
		if err == nil {
			if err, loss := runAndUnlock(ctx, l, work); loss == nil {
				return err
			}
		} else if !errors.Is(err, ErrDisconnected) && !errors.Is(err, ErrNotMounted) && !errors.Is(err, ErrLost) {
			return err
		}
		select {
		case <-time.After(campaignPause):
		case <-ctx.Done():
		}
	}
}

// A KeyLock is a lock held on a key of [Locks]. It is safe for concurrent use.
type KeyLock struct {
	held     heldKey
	isShared bool
}

// heldKey is the implementation behind a KeyLock: a *HeldLock, or a *fakeLock in tests.
type heldKey interface {
	Token() uint64
	Value() ([]byte, error)
	SetValue([]byte) error
	Context(context.Context) (context.Context, context.CancelFunc)
	Err() error
	Unlock()
	// unlockUnlessFrozen is like Unlock, and returns false if it gave up waiting for the daemon.
	unlockUnlessFrozen() bool
	readValidity() bool
}

// Token returns the fencing token, which is higher than that of every earlier holder. It is 0 for a
// shared lock.
func (l *KeyLock) Token() uint64 {
	if l.isShared {
		return 0
	}
	return l.held.Token()
}

// Value returns the key's value. Unless LocksOptions.KeepValues is set, the value is deleted when
// the key's last lock is released.
func (l *KeyLock) Value() ([]byte, error) { return l.held.Value() }

// Valid returns false if an earlier holder was killed, was revoked or lost its host, and
// nobody has set the value since. Like the value, that mark outlasts the key's last lock only with
// LocksOptions.KeepValues. Valid also returns false once this lock is lost or released.
func (l *KeyLock) Valid() bool { return l.held.readValidity() }

// SetValue replaces the key's value. It needs an exclusive lock.
func (l *KeyLock) SetValue(value []byte) error { return l.held.SetValue(value) }

// Context returns a context that is canceled when the lock is released, lost or about to be lost.
// See [HeldLock.Context].
func (l *KeyLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return l.held.Context(parent)
}

// Err returns an error that matches ErrLost if the lock was lost, and otherwise nil.
func (l *KeyLock) Err() error { return l.held.Err() }

// Unlock releases the lock and returns the result of Err. It may be called more than once.
func (l *KeyLock) Unlock() error {
	l.held.Unlock()
	return l.held.Err()
}

// lockOrSet is a *KeyLock or a *LockSet.
type lockOrSet interface {
	Context(context.Context) (context.Context, context.CancelFunc)
	Unlock() error
}

// runAndUnlock calls the given function and then releases the lock. It returns the function's error
// and, if the lock was lost, the reason for the loss. If the context was canceled because the lease
// was about to expire, that counts as a loss too, because the function may have stopped early.
func runAndUnlock[L lockOrSet](ctx context.Context, l L, work func(context.Context, L) error) (err, loss error) {
	defer func() { _ = l.Unlock() }() // also if work panics
	ctx, cancel := l.Context(ctx)
	defer cancel()
	err = work(ctx, l)
	cause := context.Cause(ctx)
	if loss = l.Unlock(); loss == nil && errors.Is(cause, ErrLost) {
		loss = cause
	}
	return err, loss
}
