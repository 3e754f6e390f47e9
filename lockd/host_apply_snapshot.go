// This file handles snapshots, which replace the whole state.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

// HandleSnapshot replaces the state with a snapshot, either at startup or because the host fell so
// far behind that the log entries are no longer available. It takes time proportional to the size
// of the state.
//
// The session continues if it exists in the snapshot, and the table recovers this host's grants,
// requests and recalls from the new state. OnChange callbacks and subscriptions receive all tree
// changes in one batch (see state.View.ChangesSince). The results of commands in the skipped
// entries are unknown, so their callers get ErrNoQuorum.
func (h *Host) HandleSnapshot(view *state.View) {
	h.applyMu.Lock()
	defer h.applyMu.Unlock()
	defer h.persistent.noteEntry()

	old, changes := h.observers.publishSnapshot(view)
	if old == nil {
		return // the host has no locks or subscriptions yet, or it is closed
	}

	h.mu.Lock()
	defer h.unlock()
	if h.phase == phaseClosed {
		return
	}
	h.updateTime()

	// Relayed notices are not stored in the state, so subscribers may have missed some.
	h.members.NoteGap(view.Index())
	h.notifier.publishLocally(notice.Notice{Kind: notice.Overflow, Time: h.wallTime(), Index: view.Index()})

	// This precedes the snapshot's grants, whose locks have not seen these commits.
	for i := range changes {
		if changes[i].Kind == state.ValueCommitted {
			h.noteCommit(&changes[i])
		}
	}

	own := h.session.id()
	h.proposer.restore(view, func(session uint64) {
		h.session.handleEnded(&state.Change{Kind: state.SessionEnded, Session: session})
	})

	h.ranges.restore(view)
	h.holders.ForgetAllUnlocked()
	h.table.RestoreView(view)
	h.restoreSessions(own, applyContext{oldView: old, view: view})
	h.deadlocks.restore(view)
	h.holders.NoteView(view)
	h.guardAllLocks()
	h.proposer.noteHandled(view.Index())

	h.remoteNotices.noteAllResults()
	h.remoteNotices.updateWatched(view, h.session.id())
	for i := range changes {
		h.notifier.publishChange(&changes[i], applyContext{oldView: old, view: view})
	}
}

// restoreSessions publishes notices for the sessions that a restored snapshot added or removed. If
// the snapshot contains a new session with this host's name, restoreSessions also passes it to
// session.handleOpened. The parameter named own is the ID of this host's session before the
// snapshot.
func (h *Host) restoreSessions(own uint64, at applyContext) {
	old, v := at.oldView, at.view
	for s := range old.Sessions() {
		if _, lives := v.Session(s.ID); !lives {
			// The snapshot does not record why the session ended.
			h.notifier.publishLocally(notice.Notice{Kind: notice.HostLeft, Time: h.wallTime(), Index: v.Index(), By: notice.ProcessIdentity{Host: s.Host}})
			if s.ID != own {
				h.notifier.publishSessionReleases(s, "", at)
			}
		}
	}

	for s := range v.Sessions() {
		c := &state.Change{Kind: state.SessionOpened, Index: v.Index(), Session: s.ID, Host: s.Host, Nonce: s.Nonce, TTL: s.TTL}
		if s.Host == h.cfg.Name && s.ID != h.session.id() {
			h.session.handleOpened(c, v)
		}
		if _, existed := old.Session(s.ID); !existed {
			h.notifier.publishChange(c, applyContext{oldView: old, view: v})
		}
	}
}
