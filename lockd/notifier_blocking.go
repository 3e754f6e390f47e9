// This file decides which blocking notices a holder receives.

package lockd

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// notifyBlocking announces that l is blocking a request, which the event e identifies.
// Subscriptions get one notice per blocked request.
//
// The holder gets only one notice per requested mode, through l.Listener. Once that request has
// stopped waiting, a new request for the same mode causes another notice. Requests that were
// already queued might not.
func (nf *notifier) notifyBlocking(l *Lock, e *table.Event) {
	if l.unclaimedGrant() != nil {
		return
	}
	if l.Listener == nil && !nf.hasSubscribers() {
		return
	}
	mode, request := nf.noteBlocked(l, e)
	if !request && !mode {
		return
	}

	n := nf.describeBlocking(l, e)
	if mode && l.Listener != nil && l.entry.Flags&queue.NoBAST == 0 {
		nf.counts.Blocking++
		nf.notifyListener(l, n)
	}
	if request {
		nf.publish(n)
	}
}

// describeBlocking returns the notice for a Blocking event about l.
func (nf *notifier) describeBlocking(l *Lock, e *table.Event) notice.Notice {
	n := nf.lockNotice(notice.Blocking, l)
	n.Wanted = e.Mode
	if e.Waiter != nil {
		n.By = nf.identityOf(e.Waiter.User.(*Lock))
	} else {
		s, _ := nf.View().Session(e.Requester.Session)
		n.By = notice.ProcessIdentity{Host: s.Host, PID: e.Requester.PID, Comm: e.Requester.Comm}
	}
	return n
}

// blockingNotice records a blocking notice that was sent, so that it is not repeated for the same
// request or mode.
type blockingNotice struct {
	mode        queue.Mode
	ino         uint64 // the resource at which the request waits
	waitingLock *Lock  // the blocked local request; nil if it is remote
	order       uint64 // waiter.order of a local request
	requester   table.Requester
	since       uint64 // when a remote requester's host started waiting
}

// maxBlockingNotices is the number of sent blocking notices remembered per lock.
const maxBlockingNotices = 16

// noteBlocked records that l is blocking a request, which the event e identifies. newMode is true
// if l is not already known to block a request for the same mode. newRequest is false if the
// request is a duplicate. Duplicates occur because the host learns of a remote request twice: from
// a recall, and later from a report.
func (nf *notifier) noteBlocked(l *Lock, e *table.Event) (newMode, newRequest bool) {
	if l.rare != nil && !nf.hasSubscribers() && slices.ContainsFunc(l.rare.blockingNotices,
		func(t blockingNotice) bool { return t.mode == e.Mode && nf.stillBlocked(&t) }) {
		return false, false

	}
	now := blockingNotice{mode: e.Mode, ino: e.Ino, requester: e.Requester}
	if e.Waiter != nil {
		now.waitingLock = e.Waiter.User.(*Lock)
		if w := now.waitingLock.wait; w != nil {
			now.order = w.order
		}
	} else {
		now.since = nf.View().HostWaitSince(e.Ino, e.Requester.Session)

	}
	extra := l.ensureRare()
	if len(extra.blockingNotices) >= maxBlockingNotices {
		extra.blockingNotices = slices.Delete(extra.blockingNotices, 0, 1)
	}
	extra.blockingNotices = slices.DeleteFunc(extra.blockingNotices,
		func(t blockingNotice) bool { return t.mode == e.Mode && !nf.stillBlocked(&t) })

	newMode = !slices.ContainsFunc(extra.blockingNotices, func(t blockingNotice) bool { return t.mode == e.Mode })
	newRequest = !slices.ContainsFunc(extra.blockingNotices, now.isForSameRequest)
	if newRequest {
		extra.blockingNotices = append(extra.blockingNotices, now)
	}
	return newMode, newRequest
}

func (n blockingNotice) isForSameRequest(other blockingNotice) bool {
	isSameWaiter := n.waitingLock == other.waitingLock && n.order == other.order
	isSameRequester := n.requester.Session == other.requester.Session && n.requester.PID == other.requester.PID
	isSameTarget := n.mode == other.mode && n.ino == other.ino
	return isSameWaiter && isSameRequester && isSameTarget
}

// stillBlocked reports whether the request behind an earlier blocking notice may still be waiting.
func (nf *notifier) stillBlocked(t *blockingNotice) bool {
	if t.waitingLock != nil {
		return t.waitingLock.wait != nil && t.waitingLock.wait.order == t.order
	}
	return t.since != 0 && nf.View().HostWaitSince(t.ino, t.requester.Session) == t.since
}
