package client

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A ReentrantLock is one caller's share of a lock that nested calls can also take. Each such call
// joins the lock and gets its own share. The lock's mode never changes, and the lock is released
// when all shares have been unlocked. A ReentrantLock is safe for concurrent use by multiple
// goroutines.
type ReentrantLock struct {
	lock    *HeldLock
	outer   *ReentrantLock // the enclosing share in the context, for any file; may be nil
	turn    chan struct{}  // in PW or EX, admits one joining call at a time
	release func()         // called when users drops to 0

	mu         sync.Mutex
	users      int         // the caller until Unlock, and the shares that have joined this one
	isUnlocked atomic.Bool // written only while holding mu
}

// reentrantKey is the context key for the innermost ReentrantLock.
type reentrantKey struct{}

// LockReentrant is like Lock, but lets nested calls take the same lock. It returns a context that
// carries the lock. A later call with that context, for the same file on the same mount, joins the
// lock: it shares the lock instead of waiting for it. Always pass the returned context on, even if
// the call only joined a lock. After Unlock, the context stops carrying the lock.
//
// Goroutines with unrelated contexts exclude each other, as with Lock. If several goroutines use
// the same context, only one of them at a time can join a PW or EX lock. However, nothing stops the
// function that created the context from running alongside them. That function must wait for the
// goroutines before it touches the data that the lock protects.
//
// A call can join a lock only if the lock's mode covers the requested mode, as EX covers PR.
// Otherwise the error matches ErrDeadlock. If the lock has been lost, the error matches ErrLost.
// The only flag that affects a join is ioc.NoQueue; ioc.Persistent and ioc.Adopt are rejected. On
// error, the returned context is ctx itself.
func LockReentrant(ctx context.Context, path string, mode Mode, flags ...ioc.Flags) (context.Context, *ReentrantLock, error) {
	for outer := innermostShare(ctx); outer != nil && ctx.Err() == nil; outer = outer.outer {
		join := func() (leave func(), err error) {
			if outer.isUnlocked.Load() || !outer.lock.isLockOf(path) {
				return nil, nil
			}
			return outer.enter(ctx, mode, joinFlags(flags))
		}
		leave, err := callUnlessFrozen(ctx, answerLimit(joinFlags(flags)), join, func(leave func()) {
			if leave != nil {
				leave()
			}
		})
		if err != nil {
			return ctx, nil, pathError("lock", path, err, requestErrors)
		}
		if leave != nil {
			ctx, r := newShare(ctx, outer.lock, leave)
			return ctx, r, nil
		}
	}

	l, err := Lock(ctx, path, mode, flags...)
	if err != nil {
		return ctx, nil, err
	}
	ctx, r := l.Reentrant(ctx)
	return ctx, r, nil
}

// Reentrant makes an existing lock reentrant. Use it for a lock returned by Inherited or Campaign,
// for example. Calls to LockReentrant with the returned context share the lock instead of waiting
// for it. From then on, use the returned lock instead of l.
func (l *HeldLock) Reentrant(ctx context.Context) (context.Context, *ReentrantLock) {
	return newShare(ctx, l, l.Unlock)
}

func newShare(ctx context.Context, l *HeldLock, release func()) (context.Context, *ReentrantLock) {
	r := &ReentrantLock{
		lock: l, outer: innermostShare(ctx), turn: make(chan struct{}, 1), release: release, users: 1,
	}
	return context.WithValue(withEnclosingLock(ctx, l.task), reentrantKey{}, r), r
}

func innermostShare(ctx context.Context) *ReentrantLock {
	r, _ := ctx.Value(reentrantKey{}).(*ReentrantLock)
	return r
}

// Unlock gives up this caller's use of the lock. The lock itself is released once every caller that
// shares it has called Unlock. Repeated calls on the same ReentrantLock do nothing.
func (r *ReentrantLock) Unlock() {
	r.mu.Lock()
	isFirst := !r.isUnlocked.Swap(true)
	r.mu.Unlock()
	if isFirst {
		r.removeUser()
	}
}

// Mode returns the mode of the lock. If LockReentrant shared a lock that was already held, the mode
// may be stronger than the one requested.
func (r *ReentrantLock) Mode() Mode { return r.lock.Mode() }

// Token returns the fencing token, which is the same for all callers that share the lock. See
// [HeldLock.Token].
func (r *ReentrantLock) Token() uint64 { return r.lock.Token() }

// Lost returns a channel that is closed when the lock is lost. See [HeldLock.Lost].
func (r *ReentrantLock) Lost() <-chan struct{} { return r.lock.Lost() }

// Context returns a context that is canceled when the lock is lost or about to be lost, or when the
// last caller that shares the lock unlocks it. See [HeldLock.Context].
func (r *ReentrantLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return r.lock.Context(parent)
}

// Blocked returns a channel that receives a value when another process starts waiting for the lock.
// All callers that share the lock use the same channel. See [HeldLock.Blocked].
func (r *ReentrantLock) Blocked() <-chan struct{} { return r.lock.Blocked() }

// Err returns an error that matches ErrLost if the lock has been lost. See [HeldLock.Err].
func (r *ReentrantLock) Err() error { return r.lock.Err() }

// Valid reports whether the lock file's value is valid, meaning that it was not left behind by a
// failed writer. See [HeldLock.Valid].
func (r *ReentrantLock) Valid() bool { return r.lock.Valid() }

// Value returns the contents of the lock file. See [HeldLock.Value].
func (r *ReentrantLock) Value() ([]byte, error) {
	if !r.addUser() {
		return nil, pathError("read", r.lock.path, ErrUnlocked, heldErrors)
	}
	defer r.removeUser()
	return r.lock.Value()
}

// SetValue replaces the contents of the lock file. See [HeldLock.SetValue].
func (r *ReentrantLock) SetValue(value []byte) error {
	if !r.addUser() {
		return pathError("write", r.lock.path, ErrUnlocked, heldErrors)
	}
	defer r.removeUser()
	return r.lock.SetValue(value)
}

// enter lets a nested LockReentrant call share r's lock until the returned function is called. If r
// has already been released, enter returns a nil function and no error.
func (r *ReentrantLock) enter(ctx context.Context, mode Mode, flags ioc.Flags) (leave func(), err error) {
	if mode < NL || mode > EX || flags&persistenceFlags != 0 {
		return nil, unix.EINVAL
	}
	if !r.Mode().covers(mode) {
		return nil, fmt.Errorf("%w: the context has the lock in %v, which does not cover %v", ErrDeadlock, r.Mode(), mode)
	}

	endTurn, err := r.takeTurn(ctx, flags)
	if err != nil {
		return nil, err
	}
	if err := r.Err(); err != nil || !r.addUser() {
		endTurn()
		return nil, err
	}
	return func() { endTurn(); r.removeUser() }, nil
}

// takeTurn waits until no other LockReentrant call is sharing the lock through r. The caller must
// call the returned function to let the next one in. Modes weaker than PW allow concurrent holders,
// so in those modes takeTurn does not wait.
func (r *ReentrantLock) takeTurn(ctx context.Context, flags ioc.Flags) (end func(), err error) {
	if r.Mode() < PW {
		return func() {}, nil
	}

	end = func() { <-r.turn }
	select {
	case r.turn <- struct{}{}:
		return end, nil
	default:
	}

	if flags&ioc.NoQueue != 0 {
		return nil, unix.EAGAIN
	}
	select {
	case r.turn <- struct{}{}:
		return end, nil
	case <-r.Lost():
		return nil, r.Err()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// addUser adds a reference to r, which keeps the lock held until removeUser is called. It returns
// false if r.Unlock has already been called.
func (r *ReentrantLock) addUser() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isUnlocked.Load() {
		return false
	}
	r.users++
	return true
}

func (r *ReentrantLock) removeUser() {
	r.mu.Lock()
	r.users--
	isLast := r.users == 0
	r.mu.Unlock()
	if isLast {
		r.release()
	}
}

// isLockOf reports whether l locks the file or directory at path.
func (l *HeldLock) isLockOf(path string) bool {
	done, err := l.use()
	if err != nil {
		return false
	}
	defer done()

	file, err := lockfile.Of(path)
	if err != nil {
		return false
	}
	fd, err := lockfile.OpenExisting(file, unix.O_NONBLOCK)
	if err != nil {
		return false
	}
	defer unix.Close(fd)

	var ownFile, otherFile unix.Stat_t
	if unix.Fstat(l.fd, &ownFile) != nil || unix.Fstat(fd, &otherFile) != nil || ownFile.Dev != otherFile.Dev {
		return false
	}
	// Compare the resource's inode number as the daemon reports it, because fstat(2) returns a
	// different one for an alias.
	own, ownErr := retryInterrupted(func() (ioc.Info, error) { return ioc.InfoOf(l.fd) })
	other, otherErr := retryInterrupted(func() (ioc.Info, error) { return ioc.InfoOf(fd) })
	return ownErr == nil && otherErr == nil && own.Ino == other.Ino
}
