// This file handles applied log entries.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/scratch"
	"github.com/lockfs/lockfs/lockd/state"
)

// HandleEntry updates the host for a batch of applied log entries, given the last entry's index,
// the changes of all of them, and the resulting state. Batches differ from host to host. Package
// cluster calls it in log order, from the apply goroutine. It is fast, and blocks only while the
// host is suspended.
func (h *Host) HandleEntry(index uint64, changes []state.Change, view *state.View) {
	h.applyMu.Lock()
	defer h.applyMu.Unlock()
	defer h.persistent.noteEntry()

	old := h.observers.publishEntry(index, changes, view)

	// The OnChange callbacks have already run, so they see a change before the code below wakes the
	// caller that made it.
	h.mu.Lock()
	h.unlockedKeys.NoteEntry(changes, view) // also before Start, for the keys of a daemon that was killed
	if !h.phase.isActive() {
		h.proposer.noteHandled(index)
		h.mu.Unlock()
		return
	}

	h.updateTime()
	var renewals, own bool
	for i := range changes {
		c := &changes[i]
		switch c.Kind {
		case state.SessionRenewed:
			renewals, own = true, own || c.Session == h.session.id()
		case state.BatchRenewed:
			if h.session.alignWithBatch(c.Index, view) {
				h.ticker.tickSoon()
			}
		}
		h.handleChange(c, applyContext{laterChanges: changes[i+1:], oldView: old, view: view})
	}

	if renewals {
		if h.session.alignWithRenewals(own) {
			h.ticker.tickSoon()
		}
	}

	h.holders.NoteView(view)
	h.proposer.noteHandled(index)
	h.unlock()
}

// RenewLease extends the lease after the leader has renewed the session as part of a batch. The
// lease runs from when the renewal was sent, but the batch's log entry does not record that time.
// The stamp argument supplies it, and is the value that was passed to Log.Renew. An expired lease
// is never revived.
//
// Package cluster may call RenewLease from any goroutine, once it has passed the batch's entry to
// HandleEntry.
func (h *Host) RenewLease(session uint64, stamp int64) {
	h.mu.Lock()
	defer h.unlock()
	if h.phase.isActive() {
		h.session.handleBatchRenewal(session, stamp)
	}
}

// handleChange dispatches one change to the component that it concerns, and then passes it to the
// table and the notifier.
func (h *Host) handleChange(c *state.Change, at applyContext) {
	h.members.NoteChange(c)
	switch c.Kind {
	case state.CommandDone:
		h.proposer.deliverResult(c)
		if c.Session != h.session.id() {
			h.reservations.NoteResult(c, at.view)
		}
	case state.NodeRemoved:
		if h.table.HasLocks(c.Ino) { // the table is about to refuse the file's requests
			h.reservations.NoteMiss(c, at.view)
		}
	case state.ValueCommitted:
		h.noteCommit(c)
	case state.XattrChanged:
		if c.Name == state.XattrFence {
			h.guardAllLocks()
			h.holders.ApplyOptOut(c.Ino)
		}
		if c.Name == scratch.Xattr {
			h.refuseWaitersIfLent(c.Ino)
		}
	case state.SeqGap:
		h.proposer.resendAll(c.Session)
	case state.SessionOpened:
		if c.Host == h.cfg.Name {
			h.session.handleOpened(c, at.view)
		}
	case state.SessionRenewed:
		if c.Session == h.session.id() {
			h.session.extendLease(c.Stamp)
		}
	case state.SessionEnded:
		at.isOwnSession = h.session.isOwn(c.Session)
		h.session.handleEnded(c)
		h.remoteNotices.updateWatched(at.view, h.session.id())
	case state.WatchesSet:
		h.remoteNotices.updateWatched(at.view, h.session.id())
	case state.NoticeRelayed:
		h.notifier.publishRelayed(c, at)
	case state.RangeGranted:
		if c.Session == h.session.id() {
			h.ranges.handleGrant(c)
		}
	case state.RangeReleased:
		if c.Session == h.session.id() {
			h.holders.ForgetIfUnlocked(holders.RangeOwner{Ino: c.Ino, Owner: c.Owner})
		}
	case state.HostGranted:
		h.lateGrants.noteHostGrant(c.Ino, c.Mode, c.Session == h.session.id())
	case state.HostRefused, state.HostLowered, state.HostRemovable:
		h.nodeChanger.handleRecallResponse(c, at.view)
	case state.Recall:
		if c.Session == h.session.id() {
			h.counts.Recalls++
			h.proposer.hurryLazyReleases()
			h.ticker.tickFast()
		}
	case state.CycleSuspected:
		h.deadlocks.startConfirming(c.ID)
	case state.DeadlockFound:
		h.deadlocks.handleDeadlockFound(c, at.view)
	}

	h.table.ApplyChange(*c)
	h.notifier.publishChange(c, at)
}

// OnChange registers f to be called with the changes of every applied entry or snapshot. It must be
// called before Start.
//
// f runs on the apply goroutine, before the callers of the entry's commands are woken, so it must
// be fast and must not block. from[i] is the Call.Origin of the caller whose command caused
// changes[i], or nil if no caller on this host did. from may be shorter than changes. Both slices
// are valid only during the call.
func (h *Host) OnChange(f func(index uint64, changes []state.Change, from []any)) {
	h.observers.add(f)
}

// AwaitObservers blocks until the OnChange callbacks have been called for every state that View has
// returned so far. That can take a long time after a snapshot is restored. If AwaitObservers has to
// block, it first calls the wait function, so that a FUSE handler can park.
func (h *Host) AwaitObservers(wait func()) { h.observers.await(wait) }

// LastSkippedIndex returns the log index of the last snapshot or reload. The OnChange callbacks get
// the changes of every later entry.
func (h *Host) LastSkippedIndex() uint64 { return h.observers.lastSkippedIndex() }

// applyContext describes the log entry that a change belongs to.
type applyContext struct {
	laterChanges  []state.Change // the changes that follow in the entry
	oldView, view *state.View    // the state before and after the entry
	isOwnSession  bool           // for SessionEnded: the session belonged to this daemon instance
}

// path returns the full path of name in dir. It works even if the log entry also removed dir.
func (at *applyContext) path(dir uint64, name string) string {
	switch path := at.viewWith(dir).Path(dir); path {
	case "":
		return "" // the same entry created and removed the directory
	case "/":
		return path + name
	default:
		return path + "/" + name
	}
}

// dirsFrom returns dir and its ancestors, nearest first.
func (at *applyContext) dirsFrom(dir uint64) []*state.Node { return dirsFrom(at.viewWith(dir), dir) }

// viewWith returns the view in which to look up ino. That is the view after the entry, unless the
// node does not exist there. In that case, it is the view before the entry.
func (at *applyContext) viewWith(ino uint64) *state.View {
	if at.view.Node(ino) == nil {
		return at.oldView
	}
	return at.view
}
