// This file imports the previous daemon's session during a reload. See handover.go for the steps.

package lockd

import (
	"cmp"
	"log/slog"
	"os"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

// reloadState holds the new daemon's temporary state from ImportSession until FinishReload.
type reloadState struct {
	waits           []WaitHandover             // an element is zeroed once its request is replayed
	waitsByThread   map[uint32][]*WaitHandover // the waits not yet replayed, by thread
	replayedWaiters []*Lock                    // replayed requests that had to wait
	async           []asyncImport
	needsReorder    bool // see FinishImport
}

func newReloadState(waits []WaitHandover) *reloadState {
	t := &reloadState{waits: slices.Clone(waits), waitsByThread: make(map[uint32][]*WaitHandover)}
	for i, w := range waits {
		t.waitsByThread[w.Thread] = append(t.waitsByThread[w.Thread], &t.waits[i])
	}
	return t
}

// asyncImport is an asynchronous request or conversion from the previous daemon, saved for
// FinishImport to replay.
type asyncImport struct {
	lock    *Lock
	request *AsyncHandover
}

// ImportSession takes over the previous daemon's session. During a reload, call it instead of
// Start, with Config.IsReload set. v must be the previous daemon's last view of the replicated
// state.
//
// Until StartProposing is called, the host grants only requests that its host locks already cover,
// and queues commands without proposing them.
func (h *Host) ImportSession(v *state.View, x Handover) error {
	cmds, err := x.decodeCommands()
	if err != nil {
		return err
	}

	h.mu.Lock()
	defer h.unlock()
	if h.phase != phaseNew {
		return ErrClosed
	}
	h.observers.skipTo(v)
	h.phase = phaseRunning
	now := h.cfg.Now()

	h.session.importFrom(&x, now)
	h.proposer.importFrom(&x)
	h.notifier.importFrom(&x)
	h.remoteNotices.importFrom(&x)
	h.reporter.importFrom(&x)
	h.threads.importFrom(&x)
	h.deadlocks.importFrom(&x)
	h.holderQueries.Import(x.Authorships, x.ShownWriters)
	h.members.Import(x.Members)
	h.ranges.importFrom(&x)
	h.drain.importFrom(&x)
	h.holders.ImportRanges(x.FencedRanges)
	h.holders.ImportTable(x.Roster)
	h.lastOrder = x.LastOrder

	h.reload = newReloadState(x.Waits)
	h.table.SetTime(now)
	h.table.ImportSession(x.Session, v, x.HostLocks, cmds)
	h.session.informTable()
	for ino, locks := range x.Leaving {
		for _, l := range locks {
			h.importLockLocked(new(Lock), ino, l)
		}
	}
	return nil
}

// ImportLock restores an open descriptor's lock during a reload. The caller must set l's exported
// fields first, and must import the lock before making any request on the descriptor.
func (h *Host) ImportLock(l *Lock, ino uint64, x LockHandover) {
	h.mu.Lock()
	defer h.unlock()
	h.importLockLocked(l, ino, x)
}

func (h *Host) importLockLocked(l *Lock, ino uint64, x LockHandover) {
	l.lost.Store(x.Lost)
	h.holders.ImportEntry(&l.records, ino, x.Records)
	if x.Grace != 0 {
		l.ensureRare().grace = x.Grace
		l.rare.isLeader = x.IsLeader
	}
	if x.Held.Mode == 0 && x.Async == nil {
		return
	}

	l.entry.Ino = ino
	l.entry.PID = x.PID
	l.entry.UID = x.UID
	l.entry.User = l
	l.entry.OutlivesName = l.OutlivesName
	l.tgid = x.Process
	l.entry.Task = x.Task
	l.entry.IsOutput = x.IsOutput
	if x.ValueKind != OrdinaryValue {
		l.setValueKind(x.ValueKind)
		l.rare.hasTermValue = x.HasTermValue
	}
	if x.LateGrant.IsLate {
		l.ensureRare().lateGrant = x.LateGrant
	}
	if x.Unseen != 0 {
		l.ensureRare().pseudoPID = x.Unseen
	}

	if x.Held.Mode != 0 {
		h.importHeld(l, x)
	}
	if l.lost.Load() {
		return
	}
	if a := cmp.Or(x.Async, x.AsyncConversion); a != nil {
		h.reload.async = append(h.reload.async, asyncImport{l, a})
	}
}

// FinishImport replays the asynchronous requests, oldest first. It must be called after the last
// ImportLock, because until then the locks that block them may be missing from the table.
//
// Blocking requests are replayed later, but may be older. If there are both kinds, nothing that
// waits is granted until FinishReload has restored their order.
func (h *Host) FinishImport() {
	h.mu.Lock()
	defer h.unlock()

	list := h.reload.async
	h.reload.async = nil
	if len(list) > 0 && len(h.reload.waits) > 0 {
		h.reload.needsReorder = true
		h.table.SetPaused(true)
	}
	slices.SortStableFunc(list, func(a, b asyncImport) int { return cmp.Compare(a.request.Since, b.request.Since) })
	for _, x := range list {
		l, a := x.lock, x.request
		w := &waiter{mode: a.Mode, purpose: a.Purpose, ttl: a.TTL, accepted: true, isConversion: l.entry.IsHeld()}
		w.fence.isPersistent = l.entry.IsPersistent()
		w.ignoresDeadlockWait, w.expectsLocalFS = a.IgnoresDeadlockWait, a.ExpectsDisk
		l.async, l.wait = true, w
		h.startWait(l, a.Since)
		h.reporter.resumeReport(&w.report, &WaitHandover{Since: a.Since, ReportID: a.ReportID})
		if !a.End.IsZero() {
			h.setWaitTimeout(l, w, max(1, time.Until(a.End)))
		}
		if a.WatchesTask {
			h.deadlocks.watchTaskWait(l)
		}

		if w.isConversion {
			h.table.Convert(&l.entry, a.Mode, a.Flags, table.OwnLocks{})
		} else {
			h.table.Request(&l.entry, a.Mode, a.Flags, table.OwnLocks{})
			l.entry.Since = a.Since
		}
		h.reload.replayedWaiters = append(h.reload.replayedWaiters, l)
	}
}

func (h *Host) importHeld(l *Lock, x LockHandover) {
	if x.Fenced != nil {
		l.ensureRare().fencedHolder = x.Fenced
		h.holders.Import(*x.Fenced)
	}
	if !h.table.RestoreLock(&l.entry, x.Held) {
		h.markLost(l, h.lockNotice(notice.Lost, l), "the next daemon could not take it over")
		return
	}

	l.mode.Store(uint32(l.entry.Mode))
	l.token.Store(l.entry.Token)
	if x.FirstCommit != 0 {
		l.noteCommit(x.FirstCommit)
	}
	l.reportID = x.ReportID
	if l.reportID == 0 {
		h.reporter.addLock(l)
	} else {
		h.processLocks.indexByProcess(l, l.tgid, 0)
		h.processLocks.indexOpenFile(l)
	}
	if !x.TTLEnd.IsZero() {
		h.setTTL(l, max(1, time.Until(x.TTLEnd)))
	}
}

// takeHandedOverWait removes and returns the wait that a thread had in the previous daemon, or nil
// if there is none. The want argument is the requested byte range, or nil for an ordinary lock.
func (h *Host) takeHandedOverWait(thread uint32, ino uint64, want *Range) *WaitHandover {
	if h.reload == nil {
		return nil
	}
	waits := h.reload.waitsByThread[thread]
	i := slices.IndexFunc(waits, func(w *WaitHandover) bool { return w.matches(ino, want) })
	if i < 0 {
		return nil
	}
	w := *waits[i]
	*waits[i] = WaitHandover{}
	h.reload.waitsByThread[thread] = slices.Delete(waits, i, i+1)
	return &w
}

// HandedOverRange reports whether the given thread was waiting for range r before the reload. If
// so, the caller can resume the wait by passing the returned range to LockRange. It must do so
// before FinishReload, which cancels unclaimed waits.
//
// The caller need not know whether r is an open file description lock. HandedOverRange ignores
// r.OFD, and fills in that field from the original request.
func (h *Host) HandedOverRange(thread uint32, ino uint64, r Range) (former Range, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reload == nil {
		return r, false
	}
	for _, w := range h.reload.waitsByThread[thread] {
		if w.Ino == ino && w.Range != nil {
			r.OFD = w.Range.Want.OFD
			if r == w.Range.Want {
				return r, true
			}
		}
	}
	return r, false
}

// resumeWait lets a request that is replayed after a reload continue where it left off. The request
// keeps its original start time and its report, and the time that it has already waited is deducted
// from its timeout.
func (h *Host) resumeWait(l *Lock, r *Request) {
	if h.reload == nil || !l.entry.IsWaiting() {
		return
	}
	h.reload.replayedWaiters = append(h.reload.replayedWaiters, l)
	if f := h.takeHandedOverWait(l.wait.tid, l.entry.Ino, nil); f != nil {
		h.reporter.resumeReport(&l.wait.report, f)
		if !l.entry.IsHeld() {
			l.entry.Since = f.Since
		}
		if f.IsLate && r.NotesLateGrant {
			l.ensureRare().lateGrant.IsLate = true
		}
		if r.Wait > 0 {
			r.Wait = max(1, r.Wait-time.Duration(h.cfg.Now()-f.Since))
		}
	}
}

// FinishReload completes a reload. Call it after replaying the previous daemon's waiting requests.
// The host then acquires the host locks that those requests need. It also withdraws the requests
// that were not replayed, and any of its reports that match no lock or request.
func (h *Host) FinishReload() {
	h.mu.Lock()
	defer h.unlock()
	t := h.reload
	if t == nil {
		return
	}
	h.reload = nil

	if h.writeCountsFile != nil {
		if err := os.Rename(nextWriteCountsPath(h.cfg.DaemonName), writeCountsPath(h.cfg.DaemonName)); err != nil {
			h.notifier.logLater(slog.LevelWarn, "a crash of this daemon will invalidate values that were closed shortly before", "err", err)
		}
	}

	// Replayed waits have been zeroed, so this cleans up only after those that were not replayed.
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
	if t.needsReorder {
		h.table.Reorder(oldestFirst(t.replayedWaiters))
		h.table.SetPaused(false)
	}
	h.table.FinishReload(v)
	h.collectTableOutput()

	// queueRequest postponed these searches to keep the replayed requests in order.
	for _, l := range t.replayedWaiters {
		if l.wait != nil && h.table.DependsOnOwners(&l.entry, l.entry.Wanted) {
			h.ownLocks.startSearch(l)
		}
	}
	h.deadlocks.restore(v)
}

// oldestFirst returns the table entries of the locks that wait for a holder, in order of arrival.
func oldestFirst(locks []*Lock) (entries []*table.Lock) {
	waiting := slices.DeleteFunc(slices.Clone(locks), func(l *Lock) bool {
		return l.wait == nil || table.NeverWaitsForHolder(l.wait.mode, l.entry.Flags)
	})
	slices.SortStableFunc(waiting, func(a, b *Lock) int { return cmp.Compare(a.wait.report.since, b.wait.report.since) })
	for _, l := range waiting {
		entries = append(entries, &l.entry)
	}
	return entries
}

// StartProposing starts the host's background goroutines after a reload. The log must be ready to
// accept proposals.
func (h *Host) StartProposing() {
	h.mu.Lock()
	if h.phase == phaseClosed {
		h.mu.Unlock()
		return
	}
	h.startGoroutines()
	h.unlock()
}
