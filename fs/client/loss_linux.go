package client

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// Lost returns a channel that is closed when the lock is lost, because the host has been
// partitioned from the cluster for too long, the daemon has exited, or somebody ran `lockfs
// revoke`. Err then returns the reason. The process must stop its work, since another process may
// get the lock. Unlock does not close the channel.
//
// Each lock has a deadline shortly before the host's lease expires. The channel is closed by that
// deadline even if the daemon hangs. The context from [HeldLock.Context] is canceled earlier.
func (l *HeldLock) Lost() <-chan struct{} {
	l.watchLoss.Do(func() {
		context.AfterFunc(l.unlockedCtx, l.setAlarm(false, l.markLost))
		go l.watchFor(0)
	})
	return l.lostCtx.Done()
}

// Blocked returns a channel that receives a value when another process starts waiting for this
// lock. Several requests may be coalesced into one value.
func (l *HeldLock) Blocked() <-chan struct{} {
	l.watchBlocking.Do(func() { go l.watchFor(unix.EPOLLPRI) })
	return l.blocked
}

// Err returns nil unless the lock has been lost, in which case the error matches ErrLost and gives
// the reason. After Unlock, a nil result means that the lock was held until the end.
//
// Err queries the daemon, so it can report a loss before the channel returned by [HeldLock.Lost] is
// closed. It blocks if the daemon hangs. To limit that wait to the lock's deadline, call Lost
// first.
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

// knownEnd returns the reason for a loss, ErrUnlocked or nil, without asking the daemon.
func (l *HeldLock) knownEnd() error {
	if err := context.Cause(l.lostCtx); err != nil {
		return err
	}
	if l.unlockedCtx.Err() != nil {
		return ErrUnlocked
	}
	return nil
}

// checkLoss asks the daemon whether the lock has been lost, and records the loss if so.
func (l *HeldLock) checkLoss() {
	// Unlike other calls, a lease query never waits in the daemon, even during a partition.
	if reply, err := ioc.LeaseOf(l.fd, 0); err == nil && reply.State == ioc.Held {
		return
	}
	_, err := retryInterrupted(func() (ioc.Token, error) { return ioc.TokenOf(l.fd) })
	// ESTALE only means that the file was removed, which the posix view permits.
	if err != nil && !errors.Is(err, unix.ESTALE) {
		l.handleLoss()
	}
}

// firstPollMu serializes calls to watchFor. The first poll of a descriptor blocks if the daemon
// hangs. Without the mutex, a hung daemon would tie up one OS thread for each lock.
var firstPollMu sync.Mutex

// watchFor starts polling the lock's descriptor, to detect the given epoll events and the loss of
// the lock. It can block if the daemon hangs, so it must run in its own goroutine.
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
	if err != nil { // for example, too many open files
		l.markLost(watchError(err))
	}
}

// Reading a lock's notices can block: it waits for that file's pending commits, which can take
// seconds during an outage. The poller therefore leaves it to other goroutines. Each of those ties
// up an OS thread, so they take turns. Losses have turns of their own, because the daemon reports a
// loss without waiting for anything.
var (
	noticeTurns = make(chan struct{}, maxNoticeReaders)
	lossTurns   = make(chan struct{}, maxNoticeReaders)
)

const maxNoticeReaders = 16

// handleEvents dispatches the epoll events of the lock's descriptor. It runs on the poller's
// goroutine.
func (l *HeldLock) handleEvents(events uint32) {
	if events&pollFailed != 0 {
		go l.runInTurn(lossTurns, l.handleLoss)
		return
	}

	done, err := l.use()
	if err != nil {
		return
	}
	defer done()
	l.rearm(0) // the lock may be lost before its notices have been read
	go l.runInTurn(noticeTurns, l.handleNotices)
}

// runInTurn waits for a turn, and then calls f unless the lock has been unlocked.
func (l *HeldLock) runInTurn(turns chan struct{}, f func()) {
	select {
	case turns <- struct{}{}:
		defer func() { <-turns }()
	case <-l.unlockedCtx.Done():
		return
	}
	if done, err := l.use(); err == nil {
		defer done()
		f()
	}
}

// handleNotices passes the lock's blocking notices on, and resumes watching for more.
func (l *HeldLock) handleNotices() {
	for _, mode := range l.takeNotices() {
		if mode != 0 { // otherwise it was still waiting; if it is in the way after its grant, it is told again
			signal(l.blocked)
		}
	}
	l.rearm(unix.EPOLLPRI)
}

// rearm watches for the loss of the lock, and for those of the given events that were asked for.
func (l *HeldLock) rearm(events uint32) {
	l.watchMu.Lock()
	defer l.watchMu.Unlock()
	if err := l.watch.arm(l.events & events); err != nil {
		l.markLost(watchError(err))
	}
}

// watchError returns the error to report when a lock cannot be watched for loss. Such a lock is
// treated as lost, because a real loss would go unnoticed.
func watchError(err error) error {
	return fmt.Errorf("%w: cannot watch it: %w", ErrLost, err)
}

// takeNotices drains the lock's notices, and returns the modes in which they say that it was
// blocking a request.
func (l *HeldLock) takeNotices() (blockingModes []Mode) {
	l.noticesMu.Lock()
	defer l.noticesMu.Unlock()
	return l.readNotices()
}

// readNotices is takeNotices without the mutex. It saves the reason of a loss.
func (l *HeldLock) readNotices() (blockingModes []Mode) {
	for {
		n, err := retryInterrupted(func() (ioc.Notice, error) { return ioc.TakeNotice(l.fd) })
		if err != nil {
			return blockingModes
		}
		switch n.Kind {
		case ioc.Blocking:
			blockingModes = append(blockingModes, Mode(n.Mode))
		case ioc.Lost:
			l.lossReason.Store(new(ioc.Field(n.Line, "reason")))
		}
	}
}

// handleLoss marks the lock as lost, with the reason from the daemon's notice if there is one.
func (l *HeldLock) handleLoss() {
	l.lossMu.Lock()
	defer l.lossMu.Unlock()

	// A call to takeNotices that started before the loss may be blocked. Wait for it only if it can
	// have taken the Lost notice, in which case it is about to return.
	l.readNotices()
	if l.lossReason.Load() == nil {
		l.takeNotices()
	}

	err := ErrLost
	if reason := l.lossReason.Load(); reason != nil && *reason != "" {
		err = fmt.Errorf("%w: %s", ErrLost, *reason)
	}
	l.markLost(err)
}
