package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"path"
	"sync/atomic"
	"time"
)

// Locks provides one lock per key, such as an order ID, backed by a directory. It is safe for
// concurrent use, and goroutines exclude each other just as processes do.
//
// By default, its requests are exempt from deadlock detection, because the goroutines of a server
// are independent. Set a timeout if you hold several keys at a time.
type Locks struct {
	dir         string
	source      keySource
	statusReads *atomic.Int32 // in progress for explainTimeout
	parent      *taskMember   // nil unless this is behind a Sublocks
}

func newLocks(dir string, source keySource) *Locks {
	return &Locks{dir: dir, source: source, statusReads: new(atomic.Int32)}
}

// keySource is the implementation behind Locks: a *keyDirectory, or a *FakeLocks in tests. Its
// methods take the name of a key's file, or directoryName.
type keySource interface {
	lock(ctx context.Context, name string, r keyRequest) (heldKey, error)
	isLocked(ctx context.Context, name string) (bool, error)
	readValue(ctx context.Context, name string) ([]byte, error)
	readStatus(ctx context.Context, name string) (fileStatus, error)
	// follow yields a key's or the directory's state, and again whenever it may have changed. It
	// ends with an error.
	follow(ctx context.Context, name string, s subject) iter.Seq2[keyState, error]
	newMember(name string, value []byte) registeredMember
}

type keyRequest struct {
	LockOptions
	isLeader bool // see Locks.Lead

	isBlock bool        // see taskMember
	parent  *taskMember // of a sublock
}

// LocksOptions configure [OpenLocks]. Programs that share a directory need not agree on them.
type LocksOptions struct {
	// KeepValues keeps each key's file until you remove it. A new key is then valid, and a leader's
	// value outlasts its term. By default, a file stays only while it has a lock or a value.
	KeepValues bool
	// Lazy defers checking the mount to the first call, so that a server can start while the daemon
	// is down. Only a request for a lock then creates the directory.
	Lazy bool
}

// LockOptions describe a lock request. The zero value waits for an exclusive lock until the context
// is done.
type LockOptions struct {
	Shared  bool          // take PR instead of EX
	Try     bool          // fail with ErrBusy instead of waiting
	Timeout time.Duration // fail with ErrTimeout after this time; 0 means no limit
	TTL     time.Duration // lose the lock this long after the grant or a renewal; 0 means never

	// Mode is one of the six modes. If it is 0, Shared chooses between PR and EX.
	Mode Mode

	// DetectDeadlocks lets the request fail with ErrDeadlock if processes or goroutines wait for
	// each other, and all of their requests take part in deadlock detection. That takes 10 seconds
	// (the daemon's --deadlock-wait). A cycle between processes is then broken even if another
	// goroutine would have resolved it.
	DetectDeadlocks bool

	// InvalidateOnError makes [Slots] mark the value after failed work, as [Locks] does by default.
	// It has no effect on Locks.
	InvalidateOnError bool

	// KeepValidOnError keeps [Locks] from marking the value if the work fails or the TTL expires.
	// A holder that exits, is killed or is revoked still marks it. See [KeyLock.Valid].
	KeepValidOnError bool
}

func (o LockOptions) mode() Mode {
	switch {
	case o.Mode != 0:
		return o.Mode
	case o.Shared:
		return PR
	default:
		return EX
	}
}

func (o LockOptions) validate() error {
	switch {
	case o.Timeout < 0 || o.TTL < 0:
		return fmt.Errorf("%w: Timeout and TTL must not be negative", fs.ErrInvalid)
	case !o.mode().isValid():
		return modeError(o.Mode)
	case o.Shared && o.mode() != PR:
		return fmt.Errorf("%w: Shared means PR, but Mode is %v; set only one of them", fs.ErrInvalid, o.Mode)
	}
	return nil
}

func modeError(m Mode) error {
	return fmt.Errorf("%w: %d is not a mode; use NL, CR, CW, PR, PW or EX", fs.ErrInvalid, m)
}

// withTimeout is like context.WithTimeout, but a timeout of 0 means no limit.
func withTimeout(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if timeout <= 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, timeout)
}

// Lock waits for the lock on a key, and keeps waiting while the cluster has no quorum. If ctx is
// canceled first, the request is withdrawn. If the daemon is not running, the error matches
// ErrDisconnected or ErrNotMounted; calls work again as soon as it has restarted.
func (s *Locks) Lock(ctx context.Context, key string, o LockOptions) (*KeyLock, error) {
	return s.lockKey(ctx, key, keyRequest{LockOptions: o, parent: s.parent})
}

func (s *Locks) lockKey(ctx context.Context, key string, r keyRequest) (*KeyLock, error) {
	name, err := KeyName(key)
	if err != nil {
		return nil, s.keyError("lock", name, err)
	}
	return s.lockFile(ctx, name, r)
}

func (s *Locks) lockFile(ctx context.Context, name string, r keyRequest) (*KeyLock, error) {
	ctx, cancel := withTimeout(ctx, r.Timeout)
	defer cancel()
	if err := cmp.Or(r.validate(), ctx.Err()); err != nil {
		return nil, s.keyError("lock", name, err)
	}

	r.InvalidateOnError = !r.KeepValidOnError
	held, err := s.source.lock(ctx, name, r)
	if err != nil {
		return nil, s.waitError(ctx, failedWait{op: "lock", name: name, mode: r.mode()}, err)
	}
	return newKeyLock(s, name, r.LockOptions, held), nil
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
// same time. If the function fails or panics, the value is marked; see [KeyLock.Valid].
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

// campaignPause is how long a candidate waits before it campaigns again.
const campaignPause = 200 * time.Millisecond

// Lead elects one leader among all callers with the same key, and runs the given function while
// this caller is the leader. The function must return when its context is canceled. After a lost
// lock, a daemon restart or a shortage of descriptors or memory, Lead campaigns again. Lead returns
// once ctx is done, or once the function has returned with the lock still held.
//
// A value that the leader sets is erased when its term ends, unless LocksOptions.KeepValues is set.
//
// The context is also canceled, with a cause that matches ErrLost, when the daemon starts to shut
// down. The function should return within 2 seconds. After a shutdown or a revocation, the next
// leader waits for it to return, for at most one session TTL.
func (s *Locks) Lead(ctx context.Context, key string, work func(context.Context, *KeyLock) error) error {
	return s.LeadWithTTL(ctx, key, 0, work)
}

// LeadWithTTL is like [Locks.Lead], but replaces a leader that hangs. The leader loses its lock
// unless it calls [KeyLock.Renew] at least once per TTL, and its successor then does not wait for
// it. After a shutdown or a revocation, the successor waits for at most 3 seconds. A TTL of 0
// means none.
func (s *Locks) LeadWithTTL(ctx context.Context, key string, ttl time.Duration, work func(context.Context, *KeyLock) error) error {
	for {
		l, err := s.lockKey(ctx, key, keyRequest{LockOptions: LockOptions{TTL: ttl}, isLeader: true})
		if err == nil {
			if err, loss := runAndUnlock(ctx, l, work); loss == nil {
				return err
			}
		} else if !isOutage(err) && !isShortage(err) && !errors.Is(err, ErrLost) {
			return err
		}
		deadMounts.noteFailure(s.dir, err)
		select {
		case <-time.After(campaignPause):
		case <-ctx.Done():
		}
	}
}
