package client

import (
	"context"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A HeldLock is a lock that this process holds until it calls Unlock, exits, or loses the lock. It
// is safe for concurrent use by multiple goroutines.
type HeldLock struct {
	path     string
	slot     int  // slot number if returned by LockSlot, otherwise 0
	isLeader bool // returned by Campaign
	fd       int
	task     *taskMember   // nil if the lock belongs to the whole process
	lease    lease.Reading // the lease at the time of the grant

	isAdopted bool // was an orphan lock

	isPersistent atomic.Bool // this process made it persistent, and Unlock must undo that
	isShared     atomic.Bool // fd may have been passed to other processes deliberately

	unlockedCtx context.Context // canceled by Unlock
	unlock      context.CancelFunc
	uses        sync.WaitGroup // calls in progress that use fd

	lostCtx  context.Context // canceled when the lock is lost, with the reason as its cause
	markLost context.CancelCauseFunc

	noticesMu  sync.Mutex             // held by takeNotices
	lossMu     sync.Mutex             // held by handleLoss
	lossReason atomic.Pointer[string] // saved from the Lost notice, which can be read only once

	mu    sync.Mutex
	grant grant

	watchLoss, watchBlocking sync.Once
	blocked                  chan struct{}

	watchMu sync.Mutex // guards watch and events
	watch   *watch     // nil until Lost or Blocked is called
	events  uint32     // the epoll events that the watch reports
}

// Lock waits for a lock on path and returns it. If ctx is done first, the request is withdrawn and
// the error matches ctx.Err(). Lock keeps waiting while the cluster has no quorum, but fails with
// ErrDisconnected if the daemon exits.
//
// Lock creates the file if it does not exist. If path is a directory, it locks the directory, and
// EX then excludes all locks below it. The caller needs read permission on the file, and also write
// permission for CW, PW and EX. The flags are defined in package ioc; an example is ioc.HeadQue.
//
// In a directory of [Locks], a new file is like a key's: it starts invalid, and goes with its last
// lock unless it has a value. The name must then be one that [KeyName] returns, or the error
// matches fs.ErrInvalid.
func Lock(ctx context.Context, path string, mode Mode, flags ...ioc.Flags) (*HeldLock, error) {
	return lockWithTTL(ctx, path, mode, 0, flags)
}

// lockWithTTL is like Lock, but the lock expires once the given TTL has passed since the grant. A
// TTL of 0 means no limit.
func lockWithTTL(ctx context.Context, path string, mode Mode, ttl time.Duration, flags []ioc.Flags) (*HeldLock, error) {
	if err := ctx.Err(); err != nil {
		return nil, pathError("lock", path, err, requestErrors)
	}

	l, err := lockAs(ctx, tasks.joinForPath(ctx, path), mode, joinFlags(flags), func(ctx context.Context, task uint32) (*HeldLock, error) {
		r := ioc.Request{Mode: uint32(mode), Flags: joinFlags(flags), Task: task, TTL: ttl}
		return lockUnlessFrozen(ctx, answerLimit(r.Flags), r.Flags, func() (*HeldLock, error) { return lockPath(ctx, path, r) })
	})
	return l, pathError("lock", path, err, requestErrors)
}

// answerLimit returns the limit to pass to callUnlessFrozen for a request with the given flags.
func answerLimit(flags ioc.Flags) time.Duration {
	if flags&ioc.NoQueue == 0 {
		return 0
	}
	return maxAnswerTime
}

// lockUnlessFrozen is callUnlessFrozen for a lock request. It never gives up on a persistent one,
// because a grant after the process's exit would leave an orphan lock that nobody knows of.
func lockUnlessFrozen(ctx context.Context, limit time.Duration, flags ioc.Flags, lock func() (*HeldLock, error)) (*HeldLock, error) {
	if flags&persistenceFlags != 0 {
		return lock()
	}
	return callUnlessFrozen(ctx, limit, lock, (*HeldLock).Unlock)
}

func lockPath(ctx context.Context, path string, r ioc.Request) (*HeldLock, error) {
	file, err := callUnlessCanceled(ctx, func() (string, error) { return lockfile.Of(path) }, ignore)
	if err != nil {
		return nil, err
	}
	fd, g, err := requestLock(ctx, file, r)
	if err != nil {
		return nil, explainKeyName(err, file)
	}

	l := newHeldLockWithGrace(fd, file, g, graceOf(r.Flags, r.TTL))
	l.isPersistent.Store(r.Flags&ioc.Persistent != 0)
	l.isAdopted = r.Flags&ioc.Adopt != 0
	return l, nil
}

// TryLock is like Lock, but fails with an error matching ErrBusy if another process holds the lock
// or is waiting for it. The call can still take up to a second if another host does not respond.
func TryLock(path string, mode Mode, flags ...ioc.Flags) (*HeldLock, error) {
	return Lock(context.Background(), path, mode, append(flags, ioc.NoQueue)...)
}

// Inherited returns the lock held by a descriptor that this process inherited, such as the one that
// `lockfs run` passes in LOCKFS_FD. Unlock closes the descriptor. Unless the lock is persistent, it
// is released once every process that shares the descriptor has closed it.
func Inherited(fd int) (*HeldLock, error) {
	info, err := retryInterrupted(func() (ioc.Info, error) { return ioc.InfoOf(fd) })
	if err == nil && info.State != ioc.Held && info.State != ioc.Converting {
		err = unix.ENOLCK
	}
	link := fmt.Sprintf("/proc/self/fd/%d", fd)
	if err != nil {
		return nil, pathError("inherit", link, err, requestErrors)
	}
	path, err := os.Readlink(link)
	if err != nil {
		return nil, err
	}
	l := newHeldLock(fd, path, grant{Mode(info.Mode), info.Token, info.Valid})
	l.isShared.Store(true)
	return l, nil
}

func joinFlags(flags []ioc.Flags) (all ioc.Flags) {
	for _, f := range flags {
		all |= f
	}
	return all
}

// newHeldLock keeps any grace period that another user of the descriptor has declared.
func newHeldLock(fd int, path string, g grant) *HeldLock {
	return newHeldLockWithGrace(fd, path, g, 0)
}

func newHeldLockWithGrace(fd int, path string, g grant, grace time.Duration) *HeldLock {
	reading, _ := lease.Read(fd, grace) // if the daemon has exited, poll(2) reports that
	l := &HeldLock{path: path, fd: fd, grant: g, lease: reading, blocked: make(chan struct{}, 1)}
	l.unlockedCtx, l.unlock = context.WithCancel(context.Background())
	l.lostCtx, l.markLost = context.WithCancelCause(context.Background())
	return l
}

// Unlock releases the lock. Calls after the first do nothing.
//
// If the lock had already been lost, another process may have held it at the same time, and Err
// keeps reporting the loss after Unlock. Unlock also releases a persistent lock; if that release
// fails, Err reports the failure. Use Leave to keep a persistent lock.
//
// If the daemon is frozen, Unlock returns after at most one session TTL, and the lock counts as
// lost. It keeps waiting only for a persistent lock, or one whose descriptor may be shared.
func (l *HeldLock) Unlock() {
	if !l.refuseFurtherUse() {
		return
	}
	unlock := func() (any, error) {
		l.uses.Wait()
		if l.isLeader { // this fails if the lock is gone, and close then records the loss
			_, _ = retryInterrupted(func() (uint64, error) { return ioc.SetValue(l.fd, nil) })
		}
		l.close()
		return nil, nil
	}

	ctx, limit := l.lostCtx, l.lease.SessionTTL
	if l.isPersistent.Load() || l.isShared.Load() {
		ctx, limit = context.Background(), 0
	}
	if _, err := callUnlessFrozen(ctx, limit, unlock, ignore); err != nil {
		l.markLost(errLostInSilence)
	}
}

// refuseFurtherUse makes later calls fail with ErrUnlocked, and interrupts those in progress. It
// returns true to its first caller, who must then call close.
func (l *HeldLock) refuseFurtherUse() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unlockedCtx.Err() != nil {
		return false
	}
	l.unlock()
	if l.isShared.Load() {
		tasks.retire(l.task)
	}
	tasks.leave(l.task)
	return true
}

// close waits for all calls that are using the descriptor. It then releases the lock and closes the
// descriptor.
func (l *HeldLock) close() {
	l.uses.Wait()

	if l.isPersistent.Load() {
		l.checkLoss() // first, because it knows the reason
		if err := endPersistence(l.fd); err != nil {
			l.markLost(fmt.Errorf("%w, and may stay as an orphan lock: %w", ErrLost, err))
		}
	}

	l.watchMu.Lock()
	if l.watch != nil {
		l.watch.stop()
	}
	l.watchMu.Unlock()

	// If other processes share the descriptor, only drop our copy, so that they keep the lock. A
	// successful release proves that the lock was held until now. Otherwise, check for a loss while
	// the descriptor is still open, so that Err can report it later.
	if l.isShared.Load() || releaseLock(l.fd) != nil {
		l.checkLoss()
	}
	unix.Close(l.fd)
}

// use keeps the lock's descriptor open until the returned function is called. It returns
// ErrUnlocked if Unlock has already been called.
func (l *HeldLock) use() (done func(), err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.unlockedCtx.Err() != nil {
		return nil, ErrUnlocked
	}
	l.uses.Add(1)
	return l.uses.Done, nil
}

// Path returns the path of the lock file.
func (l *HeldLock) Path() string { return l.path }

// Slot returns the slot number if the lock came from LockSlot, and 0 otherwise.
func (l *HeldLock) Slot() int { return l.slot }

// IsAdopted reports whether the lock was obtained by adopting an orphan lock. LockSlot with
// ioc.Persistent does this if an earlier process on the host left its slot as an orphan.
func (l *HeldLock) IsAdopted() bool { return l.isAdopted }

// FD returns the lock's file descriptor, for use with package ioc or for passing to child processes
// that should share the lock. It is valid until Unlock.
//
// Once FD has been called, Unlock no longer releases the lock by itself: the lock lasts until every
// copy of the descriptor is closed. Note that if another goroutine starts a child process, the
// child also has a copy for a moment, until it calls exec.
func (l *HeldLock) FD() int {
	l.isShared.Store(true)
	return l.fd
}

// Mode returns the mode of the lock.
func (l *HeldLock) Mode() Mode { return l.lastGrant().mode }

// Token returns the lock's fencing token. Each grant of PW or EX has a higher token than all
// earlier grants on the same file. Send the token with each request to another system, and have
// that system reject any token lower than the highest it has seen.
func (l *HeldLock) Token() uint64 { return l.lastGrant().token }

func (l *HeldLock) lastGrant() grant {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.grant
}

// Convert changes the mode of the lock without releasing it. A weaker mode is granted immediately.
// The lock keeps its old mode while the request for a stronger one is waiting, and also if ctx is
// done first. Convert waits for a frozen daemon, because the mode would otherwise be unknown.
func (l *HeldLock) Convert(ctx context.Context, mode Mode, flags ...ioc.Flags) error {
	done, err := l.use()
	if err != nil {
		return pathError("convert", l.path, err, heldErrors)
	}
	defer done()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.unlockedCtx, cancel)()
	granted, err := callInterruptibly(ctx, func() (ioc.Request, error) {
		return ioc.Convert(l.fd, ioc.Request{Mode: uint32(mode), Flags: joinFlags(flags)})
	})
	if err != nil {
		return pathError("convert", l.path, err, heldErrors)
	}

	tasks.setMode(l.task, Mode(granted.Mode))
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grant = grantOf(granted)
	if joinFlags(flags)&ioc.Persistent != 0 {
		l.isPersistent.Store(true)
	}
	return nil
}
