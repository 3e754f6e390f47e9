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

// workAfter is the pause between two parts of deferred work, in which other entries are applied.
const workAfter = int64(2 * time.Millisecond)

// Tracker holds the sessions and pending renewals of one host, which may lead or not. Only one
// goroutine may use it at a time.
type Tracker struct {
	clock        uint64 // number of the clock that the times belong to
	leading      bool
	sessions     map[uint64]session // empty unless this host leads
	pending      map[uint64]int64   // renewals not proposed yet: stamps by session
	first        int64              // when the first of these arrived
	lastProposed int64              // when an entry of renewals was last proposed
	// when an entry is due to continue deferred work or a deferred search, 0: never
	nextPart   int64
	lastPart   int64 // when the last such entry was proposed
	needsClock bool  // that entry must carry the time
	hasBatches bool  // the format level permits batches
	batches    batches
	stateClock stateClock

	// These follow from sessions and the pending renewals. With them, an entry that concerns no
	// session costs the same for any number of hosts.
	firstEnd    int64         // when the first session expires
	shortestTTL time.Duration // of the sessions with a pending renewal
}

// session is a session as the leader times it.
type session struct {
	ends    int64  // when it expires unless it is renewed
	renewed uint64 // index of the entry that last renewed it
	ttl     time.Duration
	host    string
}

// New returns the tracker of a host that does not lead. Each tracker in a cluster needs a clock
// number of its own, also after a restart.
func New(clock uint64) *Tracker {
	return &Tracker{
		clock: clock, sessions: map[uint64]session{}, pending: map[uint64]int64{}, lastProposed: math.MinInt64 / 2,
		lastPart: math.MinInt64 / 2,
		batches:  batches{sessions: map[uint64]bool{}}, stateClock: stateClock{lastStep: math.MinInt64 / 2},
	}
}

// StartLeading begins a leadership. The view must include all entries of former leaders. Every
// session gets its full time to live again. On a host that leads already it only replaces the
// sessions, for a state that was replaced.
func (t *Tracker) StartLeading(now int64, view *state.View) {
	t.leading, t.hasBatches = true, view.HasRelays()
	t.stateClock.observe(now, view)
	clear(t.sessions)
	for s := range view.Sessions() {
		t.sessions[s.ID] = session{ends: now + int64(s.TTL), renewed: s.Renewed, ttl: s.TTL, host: s.Host}
	}
	t.recount()
	t.RepeatBatches(now)
	t.nextPart = 0
	if view.HasDeferredSearch() || view.HasDeferredWork() {
		t.planNextPart(now, view)
	}
}

// planNextPart sets the time of an entry that continues deferred work or a deferred search.
func (t *Tracker) planNextPart(now int64, view *state.View) {
	t.needsClock = view.HasDeferredDelays()
	due := now + minSearchPause
	if took := now - t.lastPart; took <= 2*maxSearchPause { // else it was a part of another search
		due = max(due, now+min(took, maxSearchPause))
	}
	if view.HasDeferredWork() {
		due = now + workAfter
	}
	if t.nextPart == 0 || t.nextPart > due {
		t.nextPart = due
	}
}

// StopLeading ends a leadership. It keeps the pending renewals for TakeRenewals and TakeBatch.
func (t *Tracker) StopLeading() {
	t.leading = false
	clear(t.sessions)
}

// Leading reports whether this host leads.
func (t *Tracker) Leading() bool { return t.leading }

// Applied takes note of applied changes, which must come in order. The view is the state after
// them.
func (t *Tracker) Applied(now int64, changes []state.Change, view *state.View) {
	t.hasBatches = view.HasRelays()
	t.stateClock.observe(now, view)
	sessionsChanged := false
	for i := range changes {
		c := &changes[i]
		if c.Kind == state.BatchRenewed {
			t.AddReceipt(Receipt{Batch: BatchID{Run: c.Nonce, Count: c.ID}, Index: c.Index})
		}
		if t.leading && t.timeChange(now, c, view) {
			sessionsChanged = true
		}
	}
	if sessionsChanged {
		t.recount()
	}
	// the last part was lost
	if t.leading && t.nextPart == 0 && view.HasDeferredSearch() && now-t.lastPart > 2*maxSearchPause {
		t.planNextPart(now, view)
	}
}

// timeChange updates the leader's times by one change. It reports whether the change concerns
// sessions.
func (t *Tracker) timeChange(now int64, c *state.Change, view *state.View) bool {
	switch c.Kind {
	case state.SessionOpened:
		if c.Code == state.OK {
			t.sessions[c.Session] = session{ends: now + int64(c.TTL), renewed: c.Index, ttl: c.TTL, host: c.Host}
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
		t.planNextPart(now, view)
		return false
	default:
		return false
	}
	return true
}

// extendSession gives a renewed session its full time to live.
func (t *Tracker) extendSession(now int64, x state.Session) {
	if s, ok := t.sessions[x.ID]; ok {
		s.ends, s.renewed = now+int64(s.ttl), x.Renewed
		t.sessions[x.ID] = s
	}
}

// recount sets firstEnd and shortestTTL.
func (t *Tracker) recount() {
	t.firstEnd, t.shortestTTL = math.MaxInt64, state.MaxTTL
	for id, s := range t.sessions {
		t.firstEnd = min(t.firstEnd, s.ends)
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
		t.first = now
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
	if t.leading || len(t.pending) == 0 {
		return nil
	}
	all := t.pending
	t.pending = map[uint64]int64{}
	return all
}

// Next returns the time at which TakeDue will return something if nothing happens before; ok is
// false if there is no such time.
func (t *Tracker) Next() (at int64, ok bool) {
	if !t.leading {
		return 0, false
	}
	at = min(t.firstEnd, t.stateClock.stepDue())
	if t.hasPending() {
		at = min(at, t.renewalsDue())
	}
	if t.nextPart != 0 {
		at = min(at, t.nextPart)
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
	return max(t.first+int64(t.shortestTTL)/gatherTimesPerTTL, t.lastProposed+pause)
}

// TakeDue returns the commands to propose now, in one entry, and the sessions that they end. wall
// is the time of day in nanoseconds, for the commands.
func (t *Tracker) TakeDue(now, wall int64) (cmds []*statepb.Command, ended []ExpiredSession) {
	if !t.leading {
		return nil, nil
	}
	if t.hasPending() && now >= t.renewalsDue() {
		cmds = append(cmds, t.takePending(now, wall))
		t.lastProposed = now
	}
	if t.nextPart != 0 && now >= t.nextPart {
		cmd := &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
		if t.needsClock {
			cmd.Op = &statepb.Command_Renew{Renew: &statepb.Renew{Clock: t.clock, Now: now}}
		}
		cmds, t.nextPart, t.lastPart = append(cmds, cmd), 0, now
	}
	if now >= t.stateClock.stepDue() {
		cmds = append(cmds, t.stateClock.step(now, wall))
	}
	cmds, ended = t.endExpiredSessions(cmds, now, wall)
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
