package sim

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/lease"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// catchUpSoon schedules a call to catchUp, to run shortly after the host is next able to receive
// log entries.
func (h *host) catchUpSoon() {
	if h.catchUpScheduled || !h.up {
		return
	}
	h.catchUpScheduled = true
	h.schedule(max(h.cutUntil-h.s.now, h.logHeldUntil-h.s.now, 0)+20_000+h.s.randomTime(200_000), func() {
		h.catchUpScheduled = false
		if max(h.cutUntil, h.logHeldUntil) > h.s.now {
			h.catchUpSoon()
			return
		}
		h.catchUp()
	})
}

func (h *host) catchUp() {
	s := h.s
	defer h.feedFollowers()
	applied := int(h.view.Index())
	behind := len(s.raft.log) - applied
	source := s.raft.view
	if h.isRelayed() {
		behind, source = max(0, int(h.progress.Committed)-applied), h.relayView
	}

	if behind > 50 && s.raft.leader != h && s.chance(s.cfg.snapshot) {
		h.catchUpBySnapshot(source)
		h.handleReceipts()
		return
	}

	n := behind
	if behind > 1 && s.chance(0.2) {
		n = 1 + s.rng.IntN(behind) // apply only some of the entries
	}
	h.applyEntries(n)
	if n < behind {
		h.catchUpSoon()
	}
}

// applyEntries applies the next n entries in randomly sized batches, as raft does.
func (h *host) applyEntries(n int) {
	s := h.s
	for at, end := int(h.view.Index()), int(h.view.Index())+n; at < end; {
		var changes []state.Change
		for to := min(end, at+1+s.rng.IntN(4)); at < to; at++ {
			extended, err := h.state.AppendApplied(changes, uint64(at+1), s.raft.log[at])
			if err != nil {
				s.failf("%s: apply: %v", h.name, err)
			}
			s.raft.compareHost(h, uint64(at+1), extended[len(changes):])
			changes = extended
		}

		h.view = h.state.View()
		h.checkLevel()
		h.tickIfDue()
		h.tracker.HandleChanges(h.monotonicTime(), changes, h.view)
		h.handleChanges(changes)
		h.handleReceipts()
		if s.chance(0.01) {
			h.lastSnapshot = h.view
		}
	}
	h.startLeading()
	h.proposeDue()
}

// handleChanges passes the changes from newly applied log entries to the host's table and
// processes.
func (h *host) handleChanges(changes []state.Change) {
	h.needsCheck = true
	h.s.entriesSinceCheck++
	for _, c := range changes {
		switch c.Kind {
		case state.CommandDone:
			if c.Session == h.session {
				h.commandAnswered(c)
			}
		case state.SeqGap:
			if c.Session == h.session && !h.resending {
				h.resending = true
				h.schedule(h.s.randomTime(5*ms), func() {
					h.resending = false
					h.sendFrom(0)
				})
			}
		case state.SessionOpened:
			if n := c.Nonce - uint64(h.id)<<32; n == h.nonce && h.session == 0 {
				h.beginSession(c.Session)
				continue
			} else if n >= h.firstNonce && n < h.nonce {
				// The session was opened for a nonce that the host has since abandoned.
				h.endSession(c.Session, statepb.EndReason_LEAVE)
			}
		case state.SessionRenewed:
			if c.Session == h.session {
				h.extendLease(c.Stamp)
			}
		case state.SessionEnded:
			if c.Session == h.formerSession {
				h.formerSession = 0
			}
		case state.DeadlockFound:
			h.cancelVictim(&c)
		case state.NodeMoved:
			h.s.tracef("%s: inode %d moved to %d", h.name, c.Ino, c.NewParent)
		case state.NodeRemoved:
			h.s.tracef("%s: inode %d removed, unlinked %v", h.name, c.Ino, c.Unlinked)
			h.noteRemoval(&c)
		case state.LinkRemoved:
			h.noteLinkRemoval(&c)
		}
		h.table.ApplyChange(c)
		if h.session != 0 && !h.table.InSession() {
			h.rejoin()
		}
	}
	h.flush()
	h.forgetUnlinkedFiles()
}

// beginSession starts using a newly opened session, unless it has already ended.
func (h *host) beginSession(id uint64) {
	if _, lives := h.view.Session(id); !lives {
		return
	}
	h.s.tracef("%s: session %d", h.name, id)
	h.session, h.seq, h.guardedLease = id, 0, new(guardedLease)
	h.reported, h.answers = nil, nil
	h.table.StartSession(id, h.view.TokenBase())
	h.lease = lease.Open(id, time.Duration(h.ttl), lease.Renewal{SentAt: h.nonceSent, Now: h.localTime()})
	h.publishLease()
}

// rejoin requests a new session after the host lost the old one.
func (h *host) rejoin() {
	h.s.tracef("%s: lost session %d", h.name, h.session)
	h.formerSession = h.session
	for _, p := range h.unacked {
		if p.done != nil {
			p.done(state.Change{}, false)
		}
	}
	h.openSession()
}

// commandAnswered handles the command result c. It completes all pending commands with sequence
// numbers up to and including c.Seq.
func (h *host) commandAnswered(c state.Change) {
	for len(h.unacked) > 0 && h.unacked[0].cmd.Seq <= c.Seq {
		p := h.unacked[0]
		h.unacked = h.unacked[1:]
		if p.done != nil {
			p.done(c, p.cmd.Seq == c.Seq)
		}
	}
}

// catchUpBySnapshot replaces the host's state with a snapshot of source.
func (h *host) catchUpBySnapshot(source *state.View) {
	h.s.Snapshots++
	h.s.tracef("%s: a snapshot", h.name)
	h.state = h.s.rereadSnapshot(source)
	h.view = h.state.View()
	h.checkLevel()
	h.lastSnapshot = h.view
	h.tickIfDue()

	if h.session == 0 {
		h.table.RestoreView(h.view)
		for x := range h.view.Sessions() {
			if x.Nonce == uint64(h.id)<<32|h.nonce {
				h.beginSession(x.ID)
			}
		}
		h.flush()
		return
	}

	x, lives := h.view.Session(h.session)
	if lives {
		for len(h.unacked) > 0 && h.unacked[0].cmd.Seq <= x.Seq {
			p := h.unacked[0]
			h.unacked = h.unacked[1:]
			if p.done != nil {
				p.done(state.Change{}, false)
			}
		}
	}

	h.table.RestoreView(h.view)
	for _, x := range h.view.Deadlocks() {
		k := x.Members[0].Wait.ReportKey
		h.cancelVictim(&state.Change{Session: k.Session, Owner: k.ID})
	}

	if !lives {
		h.rejoin()
	} else {
		for ino := range h.view.UnlinkedFiles() {
			if h.view.IsRetainedBy(ino, h.session) {
				h.unlinked = append(h.unlinked, ino)
			}
		}
	}
	h.flush()
}
