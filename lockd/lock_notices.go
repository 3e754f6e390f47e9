// Notices about locks: what they say, and which blocking notices the holder of a lock gets.

package lockd

import (
	"cmp"
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// lockNotice returns a notice about a lock. Its party is the lock's owner; a blocking notice names
// the requester instead.
func (c *core) lockNotice(kind notice.Kind, l *Lock) notice.Notice {
	return notice.Notice{
		Kind: kind, Time: c.wallTime(), Ino: l.entry.Ino, Mode: l.entry.Mode, Token: l.entry.Token,
		By:   c.identityOf(l),
		Path: c.View().Path(l.entry.Ino),
	}
}

// identityOf returns the process that requested a lock of this host.
func (c *core) identityOf(l *Lock) notice.ProcessIdentity {
	return notice.ProcessIdentity{Host: c.cfg.Name, PID: cmp.Or(l.tgid, l.entry.PID), Unseen: l.pseudoPID()}
}

// notifyBlocking sends the blocking notices for one request that a lock blocks. Subscriptions get
// one for each blocked request. The lock's own listener gets one for each requested mode, and
// another one once the requester that caused it has stopped waiting. A request that is already
// waiting then may not cause one.
func (nf *notifier) notifyBlocking(l *Lock, e *table.Event) {
	if l.unclaimedGrant() != nil || l.Listener == nil && !nf.hasSubscribers() {
		return
	}
	mode, request := nf.noteBlocked(l, e)
	if !request && !mode {
		return
	}
	n := nf.lockNotice(notice.Blocking, l)
	n.Wanted = e.Mode
	if e.Waiter != nil {
		n.By = nf.identityOf(e.Waiter.User.(*Lock))
	} else {
		s, _ := nf.View().Session(e.Requester.Session)
		n.By = notice.ProcessIdentity{Host: s.Host, PID: e.Requester.PID, Comm: e.Requester.Comm}
	}
	if mode && l.Listener != nil && l.entry.Flags&queue.NoBAST == 0 {
		nf.counts.Blocking++
		nf.notifyListener(l, n)
	}
	if request {
		nf.publish(n)
	}
}

// blockingNotice remembers a blocking notice: the requested mode and the wait.
type blockingNotice struct {
	mode        queue.Mode
	ino         uint64 // where the request waits
	waitingLock *Lock  // the waiting lock; nil: it is of another host
	order       uint64 // of its wait
	requester   table.Requester
	since       uint64 // when the wait of the requester's host began
}

// maxBlockingNotices bounds the blocking notices that are remembered for one lock.
const maxBlockingNotices = 16

// noteBlocked remembers a blocking notice. newMode reports whether no other known request waits for
// this mode, newRequest whether there was no notice of this request before. A request of another
// host comes twice: without delay by a recall, and later by its report.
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
	newRequest = !slices.ContainsFunc(extra.blockingNotices, func(t blockingNotice) bool {
		return t.waitingLock == now.waitingLock && t.order == now.order && t.requester.Session == now.requester.Session && t.requester.PID == now.requester.PID &&
			t.mode == now.mode && t.ino == now.ino
	})
	if newRequest {
		extra.blockingNotices = append(extra.blockingNotices, now)
	}
	return newMode, newRequest
}

// stillBlocked reports whether the wait of an earlier blocking notice may still last.
func (nf *notifier) stillBlocked(t *blockingNotice) bool {
	if t.waitingLock != nil {
		return t.waitingLock.wait != nil && t.waitingLock.wait.order == t.order
	}
	return t.since != 0 && nf.View().HostWaitSince(t.ino, t.requester.Session) == t.since
}

// dirsAbove returns the directories above a node, the nearest first.
func dirsAbove(v *state.View, ino uint64) []*state.Node {
	n := v.Node(ino)
	if n == nil {
		return nil
	}
	return dirsFrom(v, n.Parent)
}

// dirsFrom returns a directory and those above it.
func dirsFrom(v *state.View, dir uint64) (dirs []*state.Node) {
	for d := v.Node(dir); d != nil; d = v.Node(d.Parent) {
		dirs = append(dirs, d)
	}
	return dirs
}
