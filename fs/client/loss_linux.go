package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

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
// Daemons before version 0.4 do not report a deadline.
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
	return l.blocked.channel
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

// watchForLoss implements heldKey.
func (l *HeldLock) watchForLoss() { l.Lost() }

// afterLoss implements heldKey.
func (l *HeldLock) afterLoss(report func(error)) (stop func()) {
	watchTimer := time.AfterFunc(watchDelay, l.watchForLoss)
	stopReport := context.AfterFunc(l.lostCtx, func() { report(context.Cause(l.lostCtx)) })
	return func() {
		watchTimer.Stop()
		stopReport()
	}
}

// knownEnd implements heldKey.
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

// handleEvents processes the epoll events of the lock's descriptor, and rearms the watch. It runs
// on the poller's goroutine.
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
	blockingModes, _ := l.takeNotices()
	for _, mode := range blockingModes {
		l.blocked.notify(mode)
	}

	l.watchMu.Lock()
	defer l.watchMu.Unlock()
	if err := l.watch.arm(l.events); err != nil {
		l.markLost(watchError(err))
	}
}

// watchError returns the error to report when a lock cannot be watched for loss. Such a lock is
// treated as lost, because a real loss would go unnoticed.
func watchError(err error) error {
	return fmt.Errorf("%w: cannot watch it: %w", ErrLost, err)
}

// takeNotices drains the lock's notices, and returns the modes in which they say that it was
// blocking a request. If the lock was lost, it also returns the reason, even if an earlier call
// consumed the notice of the loss.
func (l *HeldLock) takeNotices() (blockingModes []Mode, reason string) {
	l.noticesMu.Lock()
	defer l.noticesMu.Unlock()
	for {
		n, err := retryInterrupted(func() (ioc.Notice, error) { return ioc.TakeNotice(l.fd) })
		if err != nil {
			return blockingModes, l.lossReason
		}
		switch n.Kind {
		case ioc.Blocking:
			blockingModes = append(blockingModes, Mode(n.Mode))
		case ioc.Lost:
			l.lossReason = ioc.Field(n.Line, "reason")
		}
	}
}

// handleLoss marks the lock as lost, with the reason from the daemon's notice if there is one.
func (l *HeldLock) handleLoss() {
	err := ErrLost
	if _, reason := l.takeNotices(); reason != "" {
		err = fmt.Errorf("%w: %s", ErrLost, reason)
	}
	l.markLost(err)
}
