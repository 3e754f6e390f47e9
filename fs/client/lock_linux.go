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

// A HeldLock is a lock that this process holds until it calls Unlock, ends, or loses the lock.
// Several goroutines may use it at once.
type HeldLock struct {
	path     string
	slot     int  // of LockSlot, else 0
	isLeader bool // Campaign returned it
	fd       int
	task     uint32        // see taskOf
	lease    lease.Reading // at the grant

	isAdopted bool // it was an orphan lock

	isPersistent atomic.Bool // this process made it persistent, and Unlock must undo that
	isShared     atomic.Bool // other processes may have the descriptor on purpose

	unlockedCtx context.Context // ends with Unlock
	unlock      context.CancelFunc
	uses        sync.WaitGroup // calls that use fd

	lostCtx  context.Context // ends when the lock is lost; its cause says why
	markLost context.CancelCauseFunc

	noticesMu  sync.Mutex // held while notices are taken
	lossReason string     // from the notice of the loss, which only one goroutine gets

	mu    sync.Mutex
	grant grant

	watchLoss, watchBlocking sync.Once
	blocked                  chan struct{}

	watchMu sync.Mutex // held while the watch changes
	watch   *watch     // nil: neither Lost nor Blocked was called
	events  uint32     // the epoll events that the watch reports
}

// Lock waits for a lock on path and returns it. If ctx ends first, the request is withdrawn, and
// the error matches that of ctx. Lock keeps waiting while the cluster has no quorum, but fails with
// ErrDisconnected if the daemon exits.
//
// A missing file is created. If path is a directory, the lock is on the directory: EX then excludes
// all locks below it. The caller needs permission to read the file, and for CW, PW and EX also to
// write it. The flags are those of package ioc, such as ioc.HeadQue.
func Lock(ctx context.Context, path string, mode Mode, flags ...ioc.Flags) (*HeldLock, error) {
	return lockWithTTL(ctx, path, mode, 0, flags)
}

// lockWithTTL is Lock for a lock that ends after a time, unless that is 0.
func lockWithTTL(ctx context.Context, path string, mode Mode, ttl time.Duration, flags []ioc.Flags) (*HeldLock, error) {
	if err := ctx.Err(); err != nil {
		return nil, pathError("lock", path, err, requestErrors)
	}
	task := taskOf(ctx)
	file, err := callUnlessCanceled(ctx, func() (string, error) { return lockfile.Of(path) }, func(string) {})
	if err != nil {
		return nil, pathError("lock", path, err, requestErrors)
	}
	fd, g, err := requestLock(ctx, file, ioc.Request{Mode: uint32(mode), Flags: joinFlags(flags), Task: task, TTL: ttl})
	if err != nil {
		return nil, pathError("lock", path, err, requestErrors)
	}
	l := newHeldLock(fd, file, g)
	l.task = task
	l.isPersistent.Store(joinFlags(flags)&ioc.Persistent != 0)
	l.isAdopted = joinFlags(flags)&ioc.Adopt != 0
	return l, nil
}

// TryLock is Lock without a wait: the error matches ErrBusy if another process holds the lock, or
// waits for it. It may take a second if another host does not answer.
func TryLock(path string, mode Mode, flags ...ioc.Flags) (*HeldLock, error) {
	return Lock(context.Background(), path, mode, append(flags, ioc.NoQueue)...)
}

// Inherited returns the lock of a descriptor that this process was started with, such as LOCKFS_FD
// of `lockfs run`. Its Unlock closes the descriptor. Unless the lock is persistent, it is released
// when every process that has the descriptor has closed it.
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

func newHeldLock(fd int, path string, g grant) *HeldLock {
	l := &HeldLock{path: path, fd: fd, grant: g, blocked: make(chan struct{}, 1)}
	l.unlockedCtx, l.unlock = context.WithCancel(context.Background())
	l.lostCtx, l.markLost = context.WithCancelCause(context.Background())
	l.lease, _ = lease.Read(fd, 0) // fails if the daemon has ended, which poll(2) reports
	return l
}

// Unlock releases the lock. If the lock was lost before, Err still reports that after Unlock:
// another process may then have held it at the same time. Unlock also releases a persistent lock,
// and Err reports it if that fails. Use Leave to keep such a lock. Calls after the first do
// nothing.
func (l *HeldLock) Unlock() {
	if l.isLeader {
		_ = l.SetValue(nil) // fails if the lock was released or lost; close notes a loss
	}
	l.close()
}

// close ends all calls on the descriptor and closes it.
func (l *HeldLock) close() {
	l.mu.Lock()
	if l.unlockedCtx.Err() != nil {
		l.mu.Unlock()
		return
	}
	l.unlock()
	l.mu.Unlock()
	l.uses.Wait()
	l.checkLoss()
	if l.isPersistent.Load() {
		if err := endPersistence(l.fd); err != nil {
			l.markLost(fmt.Errorf("%w, and may stay as an orphan lock: %w", ErrLost, err))
		}
	}
	l.watchMu.Lock()
	if l.watch != nil {
		l.watch.stop()
	}
	l.watchMu.Unlock()
	if l.isShared.Load() {
		unix.Close(l.fd)
	} else {
		release(l.fd)
	}
}

// use keeps the descriptor open until done is called.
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

// Slot returns the number of a slot that LockSlot returned, else 0.
func (l *HeldLock) Slot() int { return l.slot }

// IsAdopted reports whether the lock was an orphan lock. For a persistent slot that means that this
// host had it before the call.
func (l *HeldLock) IsAdopted() bool { return l.isAdopted }

// FD returns the descriptor of the lock, for the calls of package ioc and for child processes that
// are to share the lock. It is valid until Unlock. After a call of FD the lock lasts until every
// copy of the descriptor is closed. A program that another goroutine is just starting has such a
// copy too.
func (l *HeldLock) FD() int {
	l.isShared.Store(true)
	return l.fd
}

// Mode returns the mode of the lock.
func (l *HeldLock) Mode() Mode { return l.lastGrant().mode }

// Token returns the fencing token of the lock. Each grant of PW or EX has a higher token than all
// earlier grants of the same file. Send the token with each request to another system, and let that
// system refuse a token that is lower than the highest it has seen.
func (l *HeldLock) Token() uint64 { return l.lastGrant().token }

func (l *HeldLock) lastGrant() grant {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.grant
}

// Convert changes the mode of the lock without releasing it. A weaker mode is granted at once. The
// lock keeps its old mode while the request for a stronger one waits, and also if ctx ends first.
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
	l.mu.Lock()
	defer l.mu.Unlock()
	l.grant = grantOf(granted)
	if joinFlags(flags)&ioc.Persistent != 0 {
		l.isPersistent.Store(true)
	}
	return nil
}
