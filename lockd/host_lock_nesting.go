// This file handles requests that may be nested inside another lock of the same process, while a
// third request waits for that lock. A nested request must overtake the third one, or neither would
// ever be granted. An independent request must not, or a process's threads could starve the third
// one. Unless its task tells the two apart, such a request first waits, and then overtakes.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/queue"
)

// sharedOvertakeDelay is how long a request for a second shared lock stays behind a writer.
// chainedOvertakeDelay applies if the process's other locks have skipped the queue themselves. It is
// much longer, or threads with overlapping locks would let each other in forever.
const (
	sharedOvertakeDelay  = time.Second
	chainedOvertakeDelay = time.Minute
)

// scheduleSharedOvertake lets l's blocking request skip the queue after a delay, if its process
// still holds a shared lock on the same resource by then.
func (h *Host) scheduleSharedOvertake(l *Lock) {
	w := l.wait
	if w == nil || w.overtake != nil || l.async || w.flags&queue.NoDlckWt != 0 || !l.entry.CanShareOwnLock(0) {
		return
	}
	ignored := queue.HeadQue // LetOvertake sets this flag
	w.overtake = time.AfterFunc(sharedOvertakeDelay, func() {
		h.mu.Lock()
		defer h.unlock()
		if !h.phase.isActive() {
			return
		}
		h.updateTime()
		switch {
		case !w.isPendingOn(l):
		case l.entry.CanShareOwnLock(ignored):
			h.table.LetOvertake(&l.entry)
		case ignored != 0:
			ignored = 0
			w.overtake.Reset(chainedOvertakeDelay)
		}
	})
}

// pauseKey reports whether l's request must be queued as if its process had no other locks. That
// applies to requests for keys, whose alias names a task. The recipe in applications.md names none, and
// its keys are recognized by being exempt from deadlock detection. An ioctl that names a task is a
// lock by path.
func (h *Host) pauseKey(l *Lock, r *Request, own table.OwnLocks) bool {
	isKeyWithoutTask := r.Task == 0 && r.Flags&queue.NoDlckWt != 0
	isKey := (r.HasAliasTask || isKeyWithoutTask) && !l.entry.IsHeld()
	hasOtherLocks := len(own.Locks) > 0 || own.Index != nil
	if !isKey || !hasOtherLocks || table.NeverWaitsForHolder(r.Mode, r.Flags) {
		return false
	}
	v := h.View()
	if slices.ContainsFunc(own.Locks, func(o *table.Lock) bool { return isAbove(v, o.Ino, r.Ino) }) {
		return false // the process has locked or requested the directory itself
	}

	for _, dir := range v.Ancestors(nil, r.Ino) {
		if dir == r.Ino || !h.table.IsRequested(dir) {
			continue
		}
		p := h.keyPauses[dir]
		if p == nil {
			p = h.startKeyPause(dir)
		}
		return p.holdBack(l, h.table.TaskLockCount(own, r.Task, dir), isPatientKey(r))
	}
	return false
}

// noteSharedKey tells the pauses above a reader's key about its request. The key may be granted despite
// them, because it is compatible with a shared request for the directory.
func (h *Host) noteSharedKey(l *Lock, r *Request) {
	if len(h.keyPauses) == 0 || !r.HasAliasTask || r.Mode.Intent() != queue.CR {
		return
	}
	for _, dir := range h.View().Ancestors(nil, r.Ino) {
		if p := h.keyPauses[dir]; p != nil && dir != r.Ino {
			p.noteSharedKey(l, isPatientKey(r))
		}
	}
}

func (h *Host) startKeyPause(dir uint64) *keyPause {
	p := newKeyPause(h.cfg.Now())
	if h.keyPauses == nil {
		h.keyPauses = make(map[uint64]*keyPause)
	}
	h.keyPauses[dir] = p
	h.runAfter(keyPauseTick, func() { h.tickKeyPause(dir, p) })
	return p
}

// tickKeyPause drives p until no request waits for dir. A key resumes when a search tells the table
// which other locks its process has.
func (h *Host) tickKeyPause(dir uint64, p *keyPause) {
	h.mu.Lock()
	defer h.unlock()
	var resumed []*waiter
	if h.table.IsRequested(dir) {
		resumed = p.advance(h.cfg.Now())
		h.runAfter(keyPauseTick, func() { h.tickKeyPause(dir, p) })
	} else {
		resumed = p.end()
		delete(h.keyPauses, dir)
	}
	for _, w := range resumed {
		h.ownLocks.startSearch(w.report.lock)
	}
}
