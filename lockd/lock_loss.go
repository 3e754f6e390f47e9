// This file says what must happen when a Lock is lost, or when its host shuts down.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// termination returns the termination in progress for l's holder, or nil. It works on both the lost
// lock and its substitute. The holder signals that it has stopped by closing the lost lock's
// descriptor, so that close must be able to find the termination.
func (l *Lock) termination() *holders.Termination {
	if l.rare == nil {
		return nil
	}
	return l.rare.termination
}

// isTerminatedOnLoss reports whether revoking l involves waiting for its holder to stop. That is
// true of fenced locks, and of locks whose holder has promised to stop on its own (see
// Host.SetGrace).
func (l *Lock) isTerminatedOnLoss() bool {
	if l.rare == nil {
		return false
	}
	if l.rare.fencedHolder != nil {
		return true
	}
	return l.hasPromisedToStop() && l.Mode() != 0
}

func (l *Lock) hasPromisedToStop() bool {
	return l.rare != nil && l.rare.grace > 0 && l.rare.grace != NoticeGrace
}

// isLeader reports whether l's holder has called Host.SetLeaderNotice.
func (l *Lock) isLeader() bool { return l.rare != nil && l.rare.isLeader }

// needsNoticeTime reports whether the next holder must wait for l's holder to hear of its loss.
// A holder knows when its TTL expires, and watches the lease itself. A persistent lock that becomes
// an orphan has no next holder.
func (l *Lock) needsNoticeTime() bool {
	if l.rare == nil || l.rare.grace != NoticeGrace {
		return false
	}
	isExpired := l.rare.ttl != nil && l.rare.ttl.isExpired
	return l.entry.IsHeld() && !isExpired && !l.entry.IsPersistent()
}

// isOrWillBeTerminated reports whether l's holder is being terminated, or would be if it lost the
// lock. The default fence does not count.
func (l *Lock) isOrWillBeTerminated() bool {
	return l.isTerminatedOnLoss() || (l.termination() != nil && !l.termination().IsByDefault())
}

// fencedHolder returns the holder registered with the guard for l, or nil. The caller must hold
// core.mu.
func (l *Lock) fencedHolder() *FencedHolder {
	if l.rare == nil {
		return nil
	}
	return l.rare.fencedHolder
}

// isFencing reports whether the table has granted the lock but its holder is still being registered
// with the guard.
func (l *Lock) isFencing() bool { return l.wait != nil && l.wait.fence.isPending }

// yieldsToDrain reports whether a drain sends l a blocking notice. Only the ordinary locks of the
// packages get one, which have either NoticeGrace, or a task and a TTL. Other programs take such a
// notice to mean that a request is waiting, a leader steps down by itself, and a persistent lock is
// meant to outlast the daemon.
func (l *Lock) yieldsToDrain() bool {
	if l.rare == nil || l.Mode() <= queue.NL || l.entry.Flags&queue.NoBAST != 0 {
		return false
	}
	isOrdinary := l.rare.grace == NoticeGrace || (l.entry.Task != 0 && l.rare.ttl != nil)
	return isOrdinary && !l.hasPromisedToStop() && !l.entry.IsPersistent()
}

// isOfPackage reports whether l's holder has declared itself as the packages do: with a task, or by
// asking for notice or a grace period.
func (l *Lock) isOfPackage() bool { return l.entry.Task != 0 || (l.rare != nil && l.rare.grace != 0) }

// canEndWithSession reports whether l needs nothing at shutdown but a notice and a mark.
func (l *Lock) canEndWithSession() bool {
	if !l.isHeldByProgram() || l.wait != nil {
		return false
	}
	isRecorded := l.entry.IsPersistent() || l.entry.IsBecomingOrphan()
	return !isRecorded && !l.isLeader() && !l.isOrWillBeTerminated()
}

// outlivesProcess reports whether l becomes an orphan when its descriptor is closed. That is true
// of a persistent lock, unless the grant has never been returned to any process. The caller must
// hold the mutex.
func (l *Lock) outlivesProcess() bool {
	if !l.entry.IsPersistent() {
		return false
	}
	if l.Mode() != queue.None {
		return true
	}
	return l.rare != nil && (l.rare.isAdopting || l.rare.termination != nil)
}

// newSubstitute returns a lock without a descriptor that can take the place of l in the table.
func (l *Lock) newSubstitute() *Lock {
	substitute := &Lock{entry: table.Lock{Ino: l.entry.Ino, PID: l.entry.PID, UID: l.entry.UID}, tgid: l.tgid}
	substitute.entry.User = substitute
	return substitute
}

// invalidatesOnLoss reports whether taking l away marks its value. A holder that will be terminated
// may be stopped in the middle of an update.
func (l *Lock) invalidatesOnLoss() bool {
	if l.rare == nil || !l.entry.Mode.Writes() {
		return false
	}
	work := l.rare.unfinishedWork
	if l.entry.IsPersistent() {
		work &^= DeclaredWork
	}
	return work != 0 || l.isTerminatedOnLoss()
}
