package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"syscall"
	"time"
)

// Locks is a directory with one lock per key, such as an order ID. Goroutines may share it, and
// exclude each other as processes do. Its waits are left out of deadlock detection, because the
// goroutines of a server are independent, so set a timeout if you hold several keys at a time.
type Locks struct {
	dir     string
	acquire func(ctx context.Context, name string, o LockOptions) (heldKey, error)
}

// LocksOptions are the settings of a directory of locks.
type LocksOptions struct {
	// KeepValues keeps each key's file, and so its value, until you remove it. By default the
	// directory is ephemeral: a file is deleted when its last lock is released.
	KeepValues bool
}

// LockOptions describe a request. The zero value waits for an exclusive lock until the context ends.
type LockOptions struct {
	Shared  bool          // take PR instead of EX
	Try     bool          // fail with ErrBusy instead of waiting
	Timeout time.Duration // fail with ErrTimeout after this time; 0: no limit
	TTL     time.Duration // lose the lock this long after the grant; 0: never
}

// Lock waits for the lock of a key, also while the cluster has no quorum. If ctx is canceled first,
// the request is withdrawn. If the daemon is not running, the error matches ErrDisconnected or
// ErrNotMounted, and the next call after its restart works again.
func (s *Locks) Lock(ctx context.Context, key string, o LockOptions) (*KeyLock, error) {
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
		held, err = s.acquire(ctx, name, o)
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("%w (%w)", ErrTimeout, err)
	}
	if err != nil {
		return nil, &fs.PathError{Op: "lock", Path: path.Join(s.dir, name), Err: err}
	}
	return &KeyLock{held: held, isShared: o.Shared}, nil
}

// Do calls work while it holds the lock of a key, and returns work's error. The context of work is
// that of [KeyLock.Context]. If the lock was lost before work returned, the error also matches
// ErrLost, because another process may have held the lock at the same time.
func (s *Locks) Do(ctx context.Context, key string, o LockOptions, work func(context.Context, *KeyLock) error) error {
	l, err := s.Lock(ctx, key, o)
	if err != nil {
		return err
	}
	err, loss := l.runAndUnlock(ctx, work)
	if loss == nil || errors.Is(err, loss) {
		return err
	}
	return errors.Join(loss, err)
}

// campaignPause is the time between two attempts of Lead while the daemon is down.
const campaignPause = 200 * time.Millisecond

// Lead elects one leader among all callers with the same key, and calls work while this one leads.
// work must return when its context is canceled. After a lost lock or a daemon restart, Lead
// campaigns again. It returns when work returns with the lock still held, or when ctx ends.
func (s *Locks) Lead(ctx context.Context, key string, work func(context.Context, *KeyLock) error) error {
	for {
		l, err := s.Lock(ctx, key, LockOptions{})
		if err == nil {
			if err, loss := l.runAndUnlock(ctx, work); loss == nil {
				return err
			}
		} else if !errors.Is(err, ErrDisconnected) && !errors.Is(err, ErrNotMounted) && !errors.Is(err, syscall.ENOLCK) {
			return err
		}
		select {
		case <-time.After(campaignPause):
		case <-ctx.Done():
		}
	}
}

// A KeyLock is the held lock of a key. Goroutines may share it.
type KeyLock struct {
	held     heldKey
	isShared bool
}

// heldKey is a *HeldLock, or a lock of FakeLocks.
type heldKey interface {
	Token() uint64
	Value() ([]byte, error)
	SetValue([]byte) error
	Context(context.Context) (context.Context, context.CancelFunc)
	Err() error
	Unlock()
}

// Token returns the fencing token, which is higher than that of every earlier holder. It is 0 for a
// shared lock.
func (l *KeyLock) Token() uint64 {
	if l.isShared {
		return 0
	}
	return l.held.Token()
}

// Value returns the key's value. It outlasts the last lock only with KeepValues.
func (l *KeyLock) Value() ([]byte, error) { return l.held.Value() }

// SetValue replaces the key's value. It needs an exclusive lock.
func (l *KeyLock) SetValue(value []byte) error { return l.held.SetValue(value) }

// Context returns a context that is canceled when the lock is released, lost or about to be lost.
// See [HeldLock.Context].
func (l *KeyLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return l.held.Context(parent)
}

// Err returns an error that matches ErrLost if the lock was lost, and otherwise nil.
func (l *KeyLock) Err() error { return l.held.Err() }

// Unlock releases the lock, and returns Err. It may be called more than once.
func (l *KeyLock) Unlock() error {
	l.held.Unlock()
	return l.held.Err()
}

// runAndUnlock returns the error of work, and the loss of the lock if there was one. A context that
// was canceled ahead of the lease's end counts as a loss, because work may have stopped early.
func (l *KeyLock) runAndUnlock(ctx context.Context, work func(context.Context, *KeyLock) error) (err, loss error) {
	defer l.held.Unlock() // also if work panics
	ctx, cancel := l.Context(ctx)
	defer cancel()
	err = work(ctx, l)
	cause := context.Cause(ctx)
	if loss = l.Unlock(); loss == nil && errors.Is(cause, ErrLost) {
		loss = cause
	}
	return err, loss
}
