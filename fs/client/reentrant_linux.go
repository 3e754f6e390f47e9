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

// A ReentrantLock is one caller's share of a lock that nested calls can join. The lock keeps its
// mode, and is released when all shares are unlocked. Several goroutines may use a ReentrantLock at
// once.
type ReentrantLock struct {
	lock    *HeldLock
	outer   *ReentrantLock // the next share in the context, of any file; may be nil
	turn    chan struct{}  // for a lock in PW or EX: full while a call has joined this share
	release func()         // called when users falls to 0

	mu         sync.Mutex
	users      int         // the caller until Unlock, and the shares that have joined this one
	isUnlocked atomic.Bool // changes under mu
}

// reentrantKey is the key of a context's innermost ReentrantLock.
type reentrantKey struct{}

// LockReentrant is Lock for functions that call each other. It also returns a context that carries
// the lock. A call with that context, for the same file of the same mount, joins the lock instead
// of waiting for it. Always pass the returned context on, also after a join.
//
// Goroutines with unrelated contexts exclude each other as with Lock. Goroutines that got the same
// context join a lock in PW or EX one at a time. The function that gave them the context is not
// excluded: it must wait for them before it touches what the lock protects. After Unlock a context
// carries the lock no longer.
//
// A join needs a lock whose mode covers the requested one, as EX covers PR. Otherwise the error
// matches ErrDeadlock; if the lock was lost, it matches ErrLost. Of the flags only ioc.NoQueue
// applies to a join, and ioc.Persistent and ioc.Adopt are refused. After an error, the returned
// context is ctx itself.
func LockReentrant(ctx context.Context, path string, mode Mode, flags ...ioc.Flags) (context.Context, *ReentrantLock, error) {
	for outer := innermostShare(ctx); outer != nil && ctx.Err() == nil; outer = outer.outer {
		if outer.isUnlocked.Load() || !outer.lock.isLockOf(path) {
			continue
		}
		leave, err := outer.enter(ctx, mode, joinFlags(flags))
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

// Reentrant lets calls of LockReentrant join a lock that came from another function, such as
// Inherited or Campaign. From then on use the returned lock in place of l.
func (l *HeldLock) Reentrant(ctx context.Context) (context.Context, *ReentrantLock) {
	return newShare(ctx, l, l.Unlock)
}

func newShare(ctx context.Context, l *HeldLock, release func()) (context.Context, *ReentrantLock) {
	r := &ReentrantLock{
		lock: l, outer: innermostShare(ctx), turn: make(chan struct{}, 1), release: release, users: 1,
	}
	return context.WithValue(ctx, reentrantKey{}, r), r
}

func innermostShare(ctx context.Context) *ReentrantLock {
	r, _ := ctx.Value(reentrantKey{}).(*ReentrantLock)
	return r
}

// Unlock ends this share. Calls after the first do nothing.
func (r *ReentrantLock) Unlock() {
	r.mu.Lock()
	isFirst := !r.isUnlocked.Swap(true)
	r.mu.Unlock()
	if isFirst {
		r.removeUser()
	}
}

// Mode returns the mode of the lock. After a join it may be stronger than the requested one.
func (r *ReentrantLock) Mode() Mode { return r.lock.Mode() }

// Token is [HeldLock.Token]. All shares have the same token.
func (r *ReentrantLock) Token() uint64 { return r.lock.Token() }

// Lost is [HeldLock.Lost].
func (r *ReentrantLock) Lost() <-chan struct{} { return r.lock.Lost() }

// Context is [HeldLock.Context]. It ends with the Unlock of the last share.
func (r *ReentrantLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	return r.lock.Context(parent)
}

// Blocked is [HeldLock.Blocked]. All shares have the same channel.
func (r *ReentrantLock) Blocked() <-chan struct{} { return r.lock.Blocked() }

// Err is [HeldLock.Err].
func (r *ReentrantLock) Err() error { return r.lock.Err() }

// Valid is [HeldLock.Valid].
func (r *ReentrantLock) Valid() bool { return r.lock.Valid() }

// Value is [HeldLock.Value].
func (r *ReentrantLock) Value() ([]byte, error) {
	if !r.addUser() {
		return nil, pathError("read", r.lock.path, ErrUnlocked, heldErrors)
	}
	defer r.removeUser()
	return r.lock.Value()
}

// SetValue is [HeldLock.SetValue].
func (r *ReentrantLock) SetValue(value []byte) error {
	if !r.addUser() {
		return pathError("write", r.lock.path, ErrUnlocked, heldErrors)
	}
	defer r.removeUser()
	return r.lock.SetValue(value)
}

// enter joins this share until leave is called. If the share was unlocked meanwhile, both results
// are nil.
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

// takeTurn waits until no other call has joined this share. Below PW it does not wait, because two
// locks in such a mode are compatible.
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

// addUser keeps the lock until removeUser. It returns false after Unlock.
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
	// The daemon names the resource, because an alias has an inode number of its own.
	own, ownErr := retryInterrupted(func() (ioc.Info, error) { return ioc.InfoOf(l.fd) })
	other, otherErr := retryInterrupted(func() (ioc.Info, error) { return ioc.InfoOf(fd) })
	return ownErr == nil && otherErr == nil && own.Ino == other.Ino
}
