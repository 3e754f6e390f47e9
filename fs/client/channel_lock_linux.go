package client

import (
	"container/list"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// A channelLock is a request on a channel, and then its lock. It implements heldKey. The channel
// calls the methods whose names start with "note", with its mutex held.
type channelLock struct {
	channel    *channel
	dir        *attachment
	name       string
	tag        uint64
	taskNumber uint32
	isLeader   bool
	slot       int
	task       *taskMember
	onAnswer   func()        // may be nil; must not block
	wake       chan struct{} // for the one goroutine that waits for the grant, or for the release
	commits    atomic.Int32  // the calls of SetValue in progress

	// These fields are guarded by channel.mu.
	answer       error // errWaiting, then nil or the reason for the refusal
	mode         Mode
	token        uint64
	loss         error
	isUnfinished bool // the release must mark the value invalid
	isUnlocked   bool // the release has been requested
	isOverdue    bool // the lease has expired, so the daemon may never confirm the release
	isReleased   bool

	hasOutlivedChannel bool // see channel.lostHolders

	watchers   list.List     // of lockWatcher
	blocked    chan struct{} // nil until it is needed
	calls      []*channelCall
	lastCallID uint32
}

// A lockWatcher is told of a lock's loss, with channel.mu held.
type lockWatcher struct {
	report    func(reason error)
	isContext bool // it is also told of the release, and that the lease is about to expire
}

var (
	// errLostBeforeGrant is the answer to a request whose grant came too late to be used.
	errLostBeforeGrant = fmt.Errorf("%w before it could be used (%w)", ErrLost, unix.EIO)
	// errHeldByOwnTask is the EDEADLK of a request whose file is locked by its own task.
	errHeldByOwnTask = fmt.Errorf("its own task holds the lock (%w)", unix.EDEADLK)
	errLostInSilence = fmt.Errorf("%w: %s", ErrLost, string(errNoAnswer))
)

// result returns errWaiting, nil after the grant, or the reason for the refusal.
func (l *channelLock) result() error {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	if l.answer == nil && l.loss != nil {
		return errLostBeforeGrant
	}
	return l.answer
}

// awaitResult is like result, but waits until ctx is done. A try-lock gives up on a frozen daemon.
func (l *channelLock) awaitResult(ctx context.Context, isTry bool) error {
	var expired <-chan time.Time
	if isTry {
		expired = time.After(maxAnswerTime)
	}
	for isLate := false; ; isLate = true {
		select {
		case <-l.wake:
			return l.result()
		case <-ctx.Done():
			return ctx.Err()
		case <-expired:
		}
		if isLate {
			return errNoAnswer
		}
		expired = time.After(cleanupTime) // this process may have been paused
	}
}

// settle records the answer to the request, unless it has one.
func (l *channelLock) settle(answer error) {
	if !l.isWaiting() {
		return
	}
	l.answer = answer
	signal(l.wake)
	if l.onAnswer != nil {
		l.onAnswer()
	}
}

func (l *channelLock) isWaiting() bool { return errors.Is(l.answer, errWaiting) }

// isInUse reports whether the lock was granted, and has not been unlocked. It may be lost.
func (l *channelLock) isInUse() bool { return l.answer == nil && !l.isUnlocked }

func (l *channelLock) noteGrant(token uint64) {
	if !l.isWaiting() {
		return
	}
	l.token = token
	l.settle(nil)
	if l.channel.lease.isDraining {
		l.noteDrain()
	}
}

func (l *channelLock) noteRefusal(reason error) {
	if errors.Is(reason, unix.EDEADLK) && l.isHeldByOwnTask() {
		reason = errHeldByOwnTask
	}
	l.settle(reason)
}

// isHeldByOwnTask sees the other locks as the daemon did, because the feed's lines are in order.
func (l *channelLock) isHeldByOwnTask() bool {
	for _, other := range l.channel.locks {
		isSameTask := other.taskNumber == l.taskNumber && l.taskNumber != 0
		if isSameTask && other.answer == nil && other.name == l.name && other.dir.path == l.dir.path {
			return true
		}
	}
	return false
}

// noteLoss handles the daemon's report of a loss, whose reason may follow in a later one.
func (l *channelLock) noteLoss(reason string) {
	l.settle(errLostBeforeGrant)
	if reason == "" {
		l.lose(ErrLost)
		return
	}
	loss := fmt.Errorf("%w: %s", ErrLost, reason)
	if l.loss == ErrLost {
		l.loss = loss
	}
	l.lose(loss)
}

// noteDrain makes a leader step down, although it still holds its lock.
func (l *channelLock) noteDrain() {
	if l.isLeader && l.isInUse() {
		l.lose(errDraining)
	}
}

// noteExpiry leaves a waiting request alone. Of a release, only its answer can tell if it was in time.
func (l *channelLock) noteExpiry() {
	if l.isUnlocked {
		l.isOverdue = true
		signal(l.wake)
	} else if l.answer == nil {
		l.lose(errNotRenewed)
	}
}

// noteRelease ends the lock, and fails the calls that have no answer yet.
func (l *channelLock) noteRelease(callErr error) {
	l.isReleased = true
	delete(l.channel.locks, l.tag)
	for len(l.calls) > 0 {
		l.finishCall(l.calls[0], callErr)
	}
	signal(l.wake)
}

// lose keeps the first reason. The caller must hold channel.mu.
func (l *channelLock) lose(reason error) {
	if l.loss != nil {
		return
	}
	l.loss = reason
	for e := l.watchers.Front(); e != nil; e = e.Next() {
		e.Value.(lockWatcher).report(reason)
	}
	l.interruptCalls()
	signal(l.wake)
}

// The caller of cancelContexts must hold channel.mu.
func (l *channelLock) cancelContexts(cause error) {
	for e := l.watchers.Front(); e != nil; e = e.Next() {
		if w := e.Value.(lockWatcher); w.isContext {
			w.report(cause)
		}
	}
}

// watch adds a watcher, and returns its position for unwatch.
func (l *channelLock) watch(w lockWatcher) *list.Element {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	switch {
	case l.loss != nil:
		w.report(l.loss)
	case w.isContext && l.isUnlocked:
		w.report(ErrUnlocked)
	case w.isContext && l.channel.lease.warning.hasRung:
		w.report(errNotRenewed)
	}
	return l.watchers.PushBack(w)
}

func (l *channelLock) unwatch(position *list.Element) {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	l.watchers.Remove(position)
}

func (l *channelLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(withEnclosingLock(parent, l.task))
	position := l.watch(lockWatcher{report: cancel, isContext: true})
	return ctx, func() {
		l.unwatch(position)
		cancel(nil)
	}
}

func (l *channelLock) afterLoss(report func(error)) (stop func()) {
	position := l.watch(lockWatcher{report: report})
	return func() { l.unwatch(position) }
}

func (l *channelLock) Slot() int { return l.slot }

func (l *channelLock) taskMember() *taskMember { return l.task }

func (l *channelLock) Mode() Mode {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	return l.mode
}

func (l *channelLock) Token() uint64 {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	return l.token
}

func (l *channelLock) Blocked() <-chan struct{} {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	return l.blockedChannel()
}

// The caller of blockedChannel must hold channel.mu.
func (l *channelLock) blockedChannel() chan struct{} {
	if l.blocked == nil {
		l.blocked = make(chan struct{}, 1)
	}
	return l.blocked
}

func (l *channelLock) knownEnd() error {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	return l.endReason()
}

// endReason is knownEnd for a caller that holds channel.mu.
func (l *channelLock) endReason() error {
	if l.loss == nil && l.isUnlocked {
		return ErrUnlocked
	}
	return l.loss
}

func (l *channelLock) giveUp(reason error) {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	l.lose(reason)
}

func (l *channelLock) markUnfinished() {
	l.channel.mu.Lock()
	defer l.channel.mu.Unlock()
	l.isUnfinished = true
}

func (l *channelLock) Unlock() {
	if l.startUnlock() {
		l.awaitUnlock()
	}
}

// startUnlock also withdraws a request that is still waiting.
func (l *channelLock) startUnlock() bool {
	c := l.channel
	c.mu.Lock()
	if l.isUnlocked {
		c.mu.Unlock()
		return false
	}
	l.isUnlocked = true
	l.isOverdue = c.lease.expiry.hasRung
	if !l.isReleased {
		c.startLine("release tag=", l.tag)
		if l.isUnfinished {
			c.addText(" invalid=1")
		}
		c.endLine()
	}
	if l.hasOutlivedChannel {
		c.lostHolders.Done()
	}
	l.cancelContexts(ErrUnlocked)
	l.interruptCalls()
	c.mu.Unlock()

	tasks.leave(l.task)
	return true
}

// awaitUnlock waits for the daemon as long as the lock is held, and then only briefly.
func (l *channelLock) awaitUnlock() bool {
	for {
		l.channel.mu.Lock()
		isReleased, isHeld := l.isReleased, l.loss == nil && !l.isOverdue
		l.channel.mu.Unlock()
		switch {
		case isReleased:
			return true
		case isHeld:
			<-l.wake
		case l.awaitCleanup():
			return true
		default:
			l.giveUp(errLostInSilence)
			return false
		}
	}
}

// awaitCleanup waits briefly until the daemon has confirmed the release, and reports whether it has.
func (l *channelLock) awaitCleanup() bool {
	expired := time.After(cleanupTime)
	for isLate := false; ; {
		l.channel.mu.Lock()
		isReleased := l.isReleased
		l.channel.mu.Unlock()
		if isReleased || isLate {
			return isReleased
		}
		select {
		case <-l.wake:
		case <-expired:
			isLate = true
		}
	}
}
