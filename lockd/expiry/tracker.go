package expiry

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Each of these divides a session's time to live.
const (
	// the least pause between two entries of renewals, and between two attempts to end a session
	renewalPausesPerTTL = 10
	// the same for batches, so that a receipt comes well before a host repeats its renewal
	batchPausesPerTTL = 40
	gatherTimesPerTTL = 100 // the time for which the first renewal waits for others
)

// The pause between two parts of a deferred search for deadlocks is as long as the last part took
// to be applied, within these limits. So searches leave at least half of the time to other entries.
const (
	minSearchPause = int64(50 * time.Millisecond)
	maxSearchPause = int64(2 * time.Second)
)

// deferredWorkPause is the pause between two parts of deferred work, in which other entries are applied.
const deferredWorkPause = int64(2 * time.Millisecond)

// Tracker holds the sessions and pending renewals of one host, which may lead or not. Only one
// goroutine may use it at a time.
type Tracker struct {
	clock          uint64 // number of the clock that the times belong to
	isLeader       bool
	sessions       map[uint64]session // empty unless this host leads
	pending        map[uint64]int64   // renewals not proposed yet: stamps by session
	firstPendingAt int64              // when the first of these arrived
	lastProposed   int64              // when an entry of renewals was last proposed
	// when an entry is due to continue deferred work or a deferred search, 0: never
	nextDeferredAt int64
	lastDeferredAt int64 // when the last such entry was proposed
	needsClock     bool  // that entry must carry the time
	hasBatches     bool  // the format level permits batches
	batches        batches
	stateClock     stateClock

	// These follow from sessions and the pending renewals. With them, an entry that concerns no
	// session costs the same for any number of hosts.
	firstExpiry int64         // when the first session expires
	shortestTTL time.Duration // of the sessions with a pending renewal
}

// session is a session as the leader times it.
type session struct {
	expiresAt int64  // when it expires unless it is renewed
	renewed   uint64 // index of the entry that last renewed it
	ttl       time.Duration
	host      string
}

// New returns the tracker of a host that does not lead. Each tracker in a cluster needs a clock
// number of its own, also after a restart.
func New(clock uint64) *Tracker {
	return &Tracker{
		clock: clock, sessions: map[uint64]session{}, pending: map[uint64]int64{}, lastProposed: math.MinInt64 / 2,
		lastDeferredAt: math.MinInt64 / 2,
		batches:        batches{sessions: map[uint64]bool{}}, stateClock: stateClock{lastStep: math.MinInt64 / 2},
	}
}

// StartLeading begins a leadership. The view must include all entries of former leaders. Every
// session gets its full time to live again. On a host that leads already it only replaces the
// sessions, for a state that was replaced.
func (t *Tracker) StartLeading(now int64, view *state.View) {
	t.isLeader, t.hasBatches = true, view.HasRelays()
	t.stateClock.observe(now, view)
	clear(t.sessions)
	for s := range view.Sessions() {
		t.sessions[s.ID] = session{expiresAt: now + int64(s.TTL), renewed: s.Renewed, ttl: s.TTL, host: s.Host}
	}
	t.recount()
	t.ResendBatches(now)
	t.nextDeferredAt = 0
	if view.HasDeferredSearch() || view.HasDeferredWork() {
		t.scheduleDeferredWork(now, view)
	}
}

// scheduleDeferredWork sets the time of an entry that continues deferred work or a deferred search.
func (t *Tracker) scheduleDeferredWork(now int64, view *state.View) {
	t.needsClock = view.HasDeferredDelays()
	due := now + minSearchPause
	if took := now - t.lastDeferredAt; took <= 2*maxSearchPause { // else it was a part of another search
		due = max(due, now+min(took, maxSearchPause))
	}
	if view.HasDeferredWork() {
		due = now + deferredWorkPause
	}
	if t.nextDeferredAt == 0 || t.nextDeferredAt > due {
		t.nextDeferredAt = due
	}
}

// StopLeading ends a leadership. It keeps the pending renewals for TakeRenewals and TakeBatch.
func (t *Tracker) StopLeading() {
	t.isLeader = false
	clear(t.sessions)
}

// IsLeader reports whether this host leads.
func (t *Tracker) IsLeader() bool { return t.isLeader }

// HandleChanges takes note of applied changes, which must come in order. The view is the state after
// them.
func (t *Tracker) HandleChanges(now int64, changes []state.Change, view *state.View) {
	t.hasBatches = view.HasRelays()
	t.stateClock.observe(now, view)
	sessionsChanged := false
	for i := range changes {
		c := &changes[i]
		if c.Kind == state.BatchRenewed {
			t.AddReceipt(Receipt{Batch: BatchID{TrackerID: c.Nonce, Count: c.ID}, Index: c.Index})
		}
		if t.isLeader && t.applyChange(now, c, view) {
			sessionsChanged = true
		}
	}
	if sessionsChanged {
		t.recount()
	}
	// the last part was lost
	if t.isLeader && t.nextDeferredAt == 0 && view.HasDeferredSearch() && now-t.lastDeferredAt > 2*maxSearchPause {
		t.scheduleDeferredWork(now, view)
	}
}

// applyChange updates the leader's times by one change. It reports whether the change concerns
// sessions.
func (t *Tracker) applyChange(now int64, c *state.Change, view *state.View) bool {
	switch c.Kind {
	case state.SessionOpened:
		if c.Code == state.OK {
			t.sessions[c.Session] = session{expiresAt: now + int64(c.TTL), renewed: c.Index, ttl: c.TTL, host: c.Host}
		}
	case state.SessionRenewed:
		t.extendSession(now, state.Session{ID: c.Session, Renewed: c.Index})
	case state.BatchRenewed:
		for s := range view.Sessions() {
			if s.Renewed == c.Index {
				t.extendSession(now, s)
			}
		}
	case state.SessionEnded:
		delete(t.sessions, c.Session)
	case state.SearchDeferred, state.WorkDeferred:
		t.scheduleDeferredWork(now, view)
		return false
	default:
		return false
	}
	return true
}

// extendSession gives a renewed session its full time to live.
func (t *Tracker) extendSession(now int64, x state.Session) {
	if s, ok := t.sessions[x.ID]; ok {
		s.expiresAt, s.renewed = now+int64(s.ttl), x.Renewed
		t.sessions[x.ID] = s
	}
}

// recount sets firstEnd and shortestTTL.
func (t *Tracker) recount() {
	t.firstExpiry, t.shortestTTL = math.MaxInt64, state.MaxTTL
	for id, s := range t.sessions {
		t.firstExpiry = min(t.firstExpiry, s.expiresAt)
		if _, isPending := t.pending[id]; isPending || t.batches.sessions[id] {
			t.shortestTTL = min(t.shortestTTL, s.ttl)
		}
	}
}

// hasPending reports whether there are renewals that a leader can propose.
func (t *Tracker) hasPending() bool {
	return len(t.pending) > 0 || t.hasBatches && len(t.batches.sessions) > 0
}

// notePending is called before the renewal of a session is added.
func (t *Tracker) notePending(now int64, session uint64) {
	if !t.hasPending() {
		t.firstPendingAt = now
	}
	if s, ok := t.sessions[session]; ok {
		t.shortestTTL = min(t.shortestTTL, s.ttl)
	}
}

// Renew adds a host's renewal whose stamp goes into the log. The stamp is the time at which the
// host sent it, by the host's clock. Of several renewals of one session the newest counts.
func (t *Tracker) Renew(now int64, session uint64, stamp int64) {
	t.notePending(now, session)
	if old, exists := t.pending[session]; !exists || stamp > old {
		t.pending[session] = stamp
	}
}

// TakeRenewals returns the renewals that another host must propose, since this one does not lead:
// stamps by session.
func (t *Tracker) TakeRenewals() map[uint64]int64 {
	if t.isLeader || len(t.pending) == 0 {
		return nil
	}
	all := t.pending
	t.pending = map[uint64]int64{}
	return all
}

// NextDue returns the time at which TakeDue will return something if nothing happens before; ok is
// false if there is no such time.
func (t *Tracker) NextDue() (at int64, ok bool) {
	if !t.isLeader {
		return 0, false
	}
	at = min(t.firstExpiry, t.stateClock.stepDue())
	if t.hasPending() {
		at = min(at, t.renewalsDue())
	}
	if t.nextDeferredAt != 0 {
		at = min(at, t.nextDeferredAt)
	}
	return at, at != math.MaxInt64
}

// renewalsDue returns when the pending renewals are to be proposed: a hundredth of their shortest
// time to live after the first of them arrived, but not before a tenth or fortieth of it has passed
// since renewals were last proposed.
func (t *Tracker) renewalsDue() int64 {
	pause := int64(t.shortestTTL) / renewalPausesPerTTL
	if t.hasBatches {
		pause = int64(t.shortestTTL) / batchPausesPerTTL
	}
	return max(t.firstPendingAt+int64(t.shortestTTL)/gatherTimesPerTTL, t.lastProposed+pause)
}

// TakeDue returns the commands to propose now, in one entry, and the sessions that they end. wall
// is the time of day in nanoseconds, for the commands.
func (t *Tracker) TakeDue(now, wall int64) (cmds []*statepb.Command, ended []ExpiredSession) {
	if !t.isLeader {
		return nil, nil
	}
	if t.hasPending() && now >= t.renewalsDue() {
		cmds = append(cmds, t.takePending(now, wall))
		t.lastProposed = now
	}
	if t.nextDeferredAt != 0 && now >= t.nextDeferredAt {
		cmd := &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
		if t.needsClock {
			cmd.Op = &statepb.Command_Renew{Renew: &statepb.Renew{Clock: t.clock, Now: now}}
		}
		cmds, t.nextDeferredAt, t.lastDeferredAt = append(cmds, cmd), 0, now
	}
	if now >= t.stateClock.stepDue() {
		cmds = append(cmds, t.stateClock.step(now, wall))
	}
	cmds, ended = t.appendExpiryCommands(cmds, now, wall)
	t.recount()
	return cmds, ended
}

// takePending returns one command with all pending renewals.
func (t *Tracker) takePending(now, wall int64) *statepb.Command {
	list := make([]*statepb.Renewal, 0, len(t.pending))
	for _, id := range slices.Sorted(maps.Keys(t.pending)) {
		list = append(list, &statepb.Renewal{Session: id, Stamp: t.pending[id]})
	}
	clear(t.pending)
	op := &statepb.Renew{Renewals: list, Clock: t.clock, Now: now}
	if t.hasBatches && len(t.batches.sessions) > 0 {
		t.encodeBatch(op)
	}
	return &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_Renew{Renew: op}}
}
