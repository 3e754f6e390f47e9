// The next run of a daemon takes a session over, see handover.go.

package lockd

import (
	"cmp"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// takeOver is the state of a take-over, from TakeOver to FinishTakeOver.
type takeOver struct {
	waits   []FormerWait             // empty if the request was made again
	waitsOf map[uint32][]*FormerWait // those that are not empty, by thread
	waiting []*Lock                  // requests that were made again and wait
	async   []asyncImport
}

func newTakeOver(waits []FormerWait) *takeOver {
	t := &takeOver{waits: slices.Clone(waits), waitsOf: make(map[uint32][]*FormerWait)}
	for i, w := range waits {
		t.waitsOf[w.Thread] = append(t.waitsOf[w.Thread], &t.waits[i])
	}
	return t
}

// asyncImport is a lock with an asynchronous request or conversion of the run before.
type asyncImport struct {
	lock    *Lock
	request *AsyncHandover
}

// TakeOver continues the session of the run before, in place of Start. v is the state in which that
// run was suspended. Until StartProposing the host only grants what it has, and its commands wait.
// Config.TakesOver must be set.
func (h *Host) TakeOver(v *state.View, x Handover) error {
	list, cmds, err := x.unansweredCommands()
	if err != nil {
		return err
	}
	h.mu.Lock()
	defer h.unlock()
	if h.phase != fresh {
		return ErrClosed
	}
	h.view.Store(v)
	h.phase = running
	now := h.cfg.Now()

	s := &h.session
	s.run = x.Run
	s.opening.staleNonces = make(map[uint64]bool)
	for _, nonce := range x.Stale {
		s.opening.staleNonces[nonce] = true
	}
	s.currentID.Store(x.Session)
	s.lease = lease{session: x.Session, ttl: int64(h.SessionTTL()), renewalSent: x.LeaseStart, due: now}
	s.setLease(x.LeaseStart)
	close(s.opened)

	h.proposer.queue = pending.ContinueQueue(x.Session, x.NextSeq, list)
	h.proposer.noteHandled(h.View().Index())
	h.lastOrder, h.reporter.lastID, h.ranges.lastID = x.LastOrder, x.LastReport, x.LastRange
	for _, k := range x.Withdrawn {
		h.reporter.withdrawn = append(h.reporter.withdrawn, &statepb.ReportKey{Ino: k.Ino, Id: k.ID})
	}
	h.deadlocks.unseen.lastNumber = x.LastUnseen
	h.notifier.remote.watching, h.notifier.lastJoined = x.Watching, x.LastJoined
	h.notifier.remote.updateWatched(v, x.Session)
	h.threads.alone = x.ActingAlone

	h.importRangeHolders(x.FencedRanges)

	h.takingOver = newTakeOver(x.Waits)
	h.table.SetTime(now)
	h.table.TakeOver(x.Session, v, x.HostLocks, cmds)
	h.table.RenewLease(s.lease.halfway, s.lease.end)
	for ino, locks := range x.Leaving {
		for _, l := range locks {
			h.importLockLocked(new(Lock), ino, l)
		}
	}
	return nil
}

// ImportLock takes over the lock of an open descriptor. Its exported fields and inode must be set.
// It is called before any request for the descriptor.
func (h *Host) ImportLock(l *Lock, ino uint64, x LockHandover) {
	h.mu.Lock()
	defer h.unlock()
	h.importLockLocked(l, ino, x)
}

func (h *Host) importLockLocked(l *Lock, ino uint64, x LockHandover) {
	l.lost.Store(x.Lost)
	if x.Grace != 0 {
		l.ensureRare().grace = x.Grace
	}
	if x.Held.Mode == 0 && x.Async == nil {
		return
	}
	l.t.Ino, l.t.PID, l.t.UID, l.t.User, l.t.OutlivesName, l.tgid = ino, x.PID, x.UID, l, l.OutlivesName, x.Process
	l.t.Task = x.Task
	if x.Unseen != 0 {
		l.ensureRare().unseen = x.Unseen
	}
	if x.Held.Mode != 0 {
		h.importHeld(l, x)
	}
	if l.lost.Load() {
		return
	}
	if a := cmp.Or(x.Async, x.AsyncConversion); a != nil {
		h.takingOver.async = append(h.takingOver.async, asyncImport{l, a})
	}
}

// FinishImport follows the last ImportLock: it makes the asynchronous requests again, the oldest
// first. Before, the locks that they wait for may be missing in the table.
func (h *Host) FinishImport() {
	h.mu.Lock()
	defer h.unlock()
	list := h.takingOver.async
	h.takingOver.async = nil
	slices.SortStableFunc(list, func(a, b asyncImport) int { return cmp.Compare(a.request.Since, b.request.Since) })
	for _, x := range list {
		l, a := x.lock, x.request
		w := &waiter{mode: a.Mode, ttl: a.TTL, accepted: true, convert: l.t.Held(), isPersistent: l.t.IsPersistent()}
		w.ignoresDeadlockWait, w.expectsDisk = a.IgnoresDeadlockWait, a.ExpectsDisk
		l.async, l.wait = true, w
		h.beginWait(l, a.Since)
		if !a.End.IsZero() {
			h.boundWait(l, w, max(1, time.Until(a.End)))
		}
		if w.convert {
			h.table.Convert(&l.t, a.Mode, a.Flags, table.Own{})
		} else {
			h.table.Request(&l.t, a.Mode, a.Flags, table.Own{})
		}
		h.takingOver.waiting = append(h.takingOver.waiting, l)
	}
}

func (h *Host) importHeld(l *Lock, x LockHandover) {
	if x.Fenced != nil {
		l.ensureRare().fenced = x.Fenced
		h.continueHolder(*x.Fenced)
	}
	if !h.table.RestoreLock(&l.t, x.Held) {
		h.markLost(l, h.lockNotice(notice.Lost, l), "the next daemon could not take it over")
		return
	}
	l.mode.Store(uint32(l.t.Mode))
	l.token.Store(l.t.Token)
	l.reportID = x.ReportID
	if l.reportID == 0 {
		h.reporter.locks.add(l)
	} else {
		h.reporter.byRequester.add(l.tgid, l)
		h.reporter.indexOpenFile(l)
	}
	if !x.TTLEnd.IsZero() {
		h.setTTL(l, max(1, time.Until(x.TTLEnd)))
	}
}

// takeFormerWait returns the wait of a thread in the run before, nil if it is not known. want is
// the byte range that it waits for, nil for a lock.
func (h *Host) takeFormerWait(thread uint32, ino uint64, want *Range) *FormerWait {
	if h.takingOver == nil {
		return nil
	}
	waits := h.takingOver.waitsOf[thread]
	i := slices.IndexFunc(waits, func(w *FormerWait) bool {
		return w.Ino == ino && (w.Range == nil) == (want == nil) && (want == nil || w.Range.Want == *want)
	})
	if i < 0 {
		return nil
	}
	w := *waits[i]
	*waits[i] = FormerWait{}
	h.takingOver.waitsOf[thread] = slices.Delete(waits, i, i+1)
	return &w
}

// FormerRange reports whether the thread waited for a byte range in the run before. If it did,
// FormerRange returns r with the field OFD of that wait. LockRange continues that wait if it is
// called before FinishTakeOver.
func (h *Host) FormerRange(thread uint32, ino uint64, r Range) (former Range, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.takingOver == nil {
		return r, false
	}
	for _, w := range h.takingOver.waitsOf[thread] {
		if w.Ino == ino && w.Range != nil {
			r.OFD = w.Range.Want.OFD
			if r == w.Range.Want {
				return r, true
			}
		}
	}
	return r, false
}

// resumeWait gives a wait the age and the report that it had in the run before. It shortens the
// time limit of the request by that age.
func (h *Host) resumeWait(l *Lock, r *Request) {
	if h.takingOver == nil || !l.t.Waits() {
		return
	}
	h.takingOver.waiting = append(h.takingOver.waiting, l)
	if f := h.takeFormerWait(l.wait.tid, l.t.Ino, nil); f != nil {
		h.reporter.resumeReport(&l.wait.report, f)
		if !l.t.Held() {
			l.t.Since = f.Since
		}
		if r.Wait > 0 {
			r.Wait = max(1, r.Wait-time.Duration(h.cfg.Now()-f.Since))
		}
	}
}

// FinishTakeOver is called when every request that waited in the run before was made again. The
// host then proposes what the waiting requests need, and withdraws what none of them needs.
func (h *Host) FinishTakeOver() {
	h.mu.Lock()
	defer h.unlock()
	t := h.takingOver
	if t == nil {
		return
	}
	h.takingOver = nil
	if h.writesFile != nil {
		if err := os.Rename(nextWritesPath(h.cfg.Run), writesPath(h.cfg.Run)); err != nil {
			h.notifier.logLater(slog.LevelWarn, "a crash of this daemon will invalidate values that were closed shortly before", "err", err)
		}
	}
	for _, w := range t.waits {
		if w.ReportID != 0 {
			h.reporter.withdraw(w.Ino, w.ReportID)
		}
		if w.Range != nil {
			h.proposer.queueInternal(cancelRangeCommand(w.Ino, w.Range.ID))
		}
	}
	v := h.View()
	h.reporter.withdrawUnclaimed(v)
	h.table.FinishTakeOver(v)
	h.collectTableOutput()
	for _, l := range t.waiting {
		if l.wait != nil && h.table.OwnersMatter(&l.t, l.t.Wanted) {
			h.searchOwnLocks(l)
		}
	}
	h.deadlocks.restore(v)
}

// StartProposing starts the exchange with the log, which must be ready.
func (h *Host) StartProposing() {
	h.mu.Lock()
	if h.phase == closed {
		h.mu.Unlock()
		return
	}
	h.startGoroutines()
	h.unlock()
}

// resumeReport continues the report of a wait of the run before.
func (rp *reporter) resumeReport(t *waitReport, w *FormerWait) {
	t.drop()
	t.since = w.Since
	t.id = w.ReportID
	if t.id == 0 {
		rp.waits.add(t)
		return
	}
	t.isOutdated = true // it is reported again, with its place here
	rp.reportedWaits.add(t)
	rp.waitsByID[t.id] = t
}

// withdrawUnclaimed withdraws the reports of this session that belong to no lock and no wait of
// this run. Otherwise a lock or wait that the run before has not handed over would stay in the
// listings for ever.
func (rp *reporter) withdrawUnclaimed(v *state.View) {
	known := make(map[uint64]bool)
	for t := range rp.table.AllLocks() {
		known[t.User.(*Lock).reportID] = true
	}
	for _, k := range rp.withdrawn {
		known[k.Id] = true
	}
	session := rp.session.id()
	for r := range v.AllReports() {
		if r.Session == session && !known[r.ID] && rp.waitsByID[r.ID] == nil {
			rp.withdraw(r.Ino, r.ID)
		}
	}
}
