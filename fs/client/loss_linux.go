package client

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// Lost returns a channel that is closed when the lock is lost: its host has lost contact with the
// cluster for too long, its daemon has ended, or somebody took the lock away with `lockfs revoke`.
// Err then says why. The process must stop its work, as another one may get the lock. Unlock does
// not close the channel.
//
// Each lock has a deadline just before the end of the host's lease. The channel is closed at that
// deadline at the latest, even if the daemon is stopped. The context of [HeldLock.Context] ends
// earlier. A daemon before version 0.4 does not report a deadline.
func (l *HeldLock) Lost() <-chan struct{} {
	l.watchLoss.Do(func() {
		context.AfterFunc(l.unlockedCtx, l.setAlarm(false, l.markLost))
		go l.watchFor(0)
	})
	return l.lostCtx.Done()
}

// Blocked returns a channel that receives a value when a request of another process begins to wait
// for this lock. Several requests may cause one value.
func (l *HeldLock) Blocked() <-chan struct{} {
	l.watchBlocking.Do(func() { go l.watchFor(unix.EPOLLPRI) })
	return l.blocked
}

// Err returns nil unless the lock was lost. Then the error matches ErrLost and says why. It asks
// the daemon, so it tells of a loss before the channel of Lost does. After Unlock it tells whether
// the lock was held until then. If the daemon is stopped, Err waits until it answers. If Lost was
// called before, Err waits only until that channel is closed.
func (l *HeldLock) Err() error {
	if l.lostCtx.Err() != nil {
		return context.Cause(l.lostCtx)
	}
	if done, err := l.use(); err == nil {
		checked := make(chan struct{})
		go func() {
			defer close(checked)
			defer done()
			l.checkLoss()
		}()
		select {
		case <-checked:
		case <-l.lostCtx.Done():
		}
	}
	return context.Cause(l.lostCtx)
}

// checkLoss asks the daemon whether the lock is lost.
func (l *HeldLock) checkLoss() {
	_, err := retryInterrupted(func() (ioc.Token, error) { return ioc.TokenOf(l.fd) })
	// ESTALE: the file was removed, which the view posix permits
	if err != nil && !errors.Is(err, unix.ESTALE) {
		l.handleLoss()
	}
}

// firstPollMu lets one call of watchFor run at a time. Each would block a thread while the daemon is
// stopped.
var firstPollMu sync.Mutex

// watchFor begins to watch the lock for its loss and for more events. It waits while the daemon is
// stopped, so it has a goroutine of its own.
func (l *HeldLock) watchFor(events uint32) {
	firstPollMu.Lock()
	defer firstPollMu.Unlock()
	done, err := l.use()
	if err != nil {
		return
	}
	defer done()
	l.watchMu.Lock()
	defer l.watchMu.Unlock()
	if l.watch == nil {
		l.watch, err = newWatch(l.fd, l.handleEvents)
	} else if l.events&events == events {
		return
	}
	if err == nil {
		l.events |= events
		err = l.watch.arm(l.events)
	}
	if err != nil { // too many open files
		l.markLost(fmt.Errorf("cannot watch the lock: %w", err))
	}
}

// handleEvents runs in the goroutine of the poller.
func (l *HeldLock) handleEvents(events uint32) {
	done, err := l.use()
	if err != nil {
		return
	}
	defer done()
	if events&pollFailed != 0 {
		l.handleLoss()
		return
	}
	if blocking, _ := l.takeNotices(); blocking {
		select {
		case l.blocked <- struct{}{}:
		default:
		}
	}
	l.watchMu.Lock()
	defer l.watchMu.Unlock()
	if err := l.watch.arm(l.events); err != nil {
		l.markLost(err)
	}
}

// takeNotices takes all notices of the lock. It reports whether a request waits for the lock, and
// the reason of a loss, also if an earlier call has taken that notice.
func (l *HeldLock) takeNotices() (blocking bool, reason string) {
	l.noticesMu.Lock()
	defer l.noticesMu.Unlock()
	for {
		n, err := retryInterrupted(func() (ioc.Notice, error) { return ioc.TakeNotice(l.fd) })
		if err != nil {
			return blocking, l.lossReason
		}
		switch n.Kind {
		case ioc.Blocking:
			blocking = true
		case ioc.Lost:
			l.lossReason = ioc.Field(n.Line, "reason")
		}
	}
}

// handleLoss handles a loss that the daemon reports.
func (l *HeldLock) handleLoss() {
	err := ErrLost
	if _, reason := l.takeNotices(); reason != "" {
		err = fmt.Errorf("%w: %s", ErrLost, reason)
	}
	l.markLost(err)
}
