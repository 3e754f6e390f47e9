package expiry

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// These constants control how often the leader proposes renewals and expirations. Each one is a
// divisor that turns a session's TTL into an interval.
const (
	// renewalPausesPerTTL limits the leader to this many renewal entries per TTL, by setting the
	// minimum interval between them. The same interval separates attempts to expire a session.
	renewalPausesPerTTL = 10
	// batchPausesPerTTL is the limit on renewal entries per TTL at format levels that support
	// [Batch]. It is higher than renewalPausesPerTTL, so that a batch is acknowledged well before a
	// host repeats its renewal.
	batchPausesPerTTL = 40
	// slowPausesPerTTL limits how far slow commits stretch the interval between renewal entries. It
	// matches how often a host renews.
	slowPausesPerTTL  = 5
	gatherTimesPerTTL = 100 // how long the first renewal waits for others to share its entry
)

// These constants bound the leader's pause after each log entry that continues a deferred deadlock
// search. Within these bounds, the pause is as long as the entry took to apply. This leaves about
// half of the time for other entries.
const (
	minSearchPause = int64(50 * time.Millisecond)
	maxSearchPause = int64(2 * time.Second)
)

// deferredWorkPause is how long the leader waits between two log entries that continue deferred
// work, so that other entries can be applied in between.
const deferredWorkPause = int64(2 * time.Millisecond)

// Tracker tracks pending renewals and, on the leader, the expiry time of every session. Each host
// has one. It is not safe for concurrent use.
type Tracker struct {
	clock          uint64 // ID of the clock on which all times are measured; see New
	isLeader       bool
	sessions       map[uint64]session // empty unless this host is the leader
	pending        map[uint64]int64   // stamps of the renewals not yet proposed, by session
	firstPendingAt int64              // when the oldest pending renewal arrived
	lastProposed   int64              // when renewals were last proposed
	// renewalInFlight is the command with those renewals until NoteResult is called for it, and
	// otherwise nil.
	renewalInFlight *statepb.Command
	lastCommitTime  int64 // how long the last such command took; 0 if it failed
	// nextDeferredAt is when to propose the next entry that continues deferred work or an
	// unfinished deadlock search. It is 0 if no such entry is needed.
	nextDeferredAt int64
	lastDeferredAt int64 // when the last such entry was proposed
	needsClock     bool  // that entry must carry the leader's time
	hasBatches     bool  // the format level permits batches
	batches        batches
	stateClock     stateClock

	// These fields are derived from the sessions and the pending renewals. They are cached so that
	// an entry that affects no session can be handled without iterating over all hosts.
	firstExpiry int64         // the earliest expiresAt of any session
	shortestTTL time.Duration // among the sessions with a pending renewal
}

// session is the leader's record of when a session expires.
type session struct {
	expiresAt int64  // when it expires unless it is renewed
	renewed   uint64 // index of the entry that last renewed it
	ttl       time.Duration
	host      string
}

// New returns a tracker for a host that is not the leader. The clock argument is an ID for the
// clock from which the caller reads the time. It must be unique in the cluster, even across
// restarts.
func New(clock uint64) *Tracker {
	return &Tracker{
		clock: clock, sessions: map[uint64]session{}, pending: map[uint64]int64{}, lastProposed: math.MinInt64 / 2,
		lastDeferredAt: math.MinInt64 / 2,
		batches:        batches{sessions: map[uint64]bool{}}, stateClock: stateClock{lastStep: math.MinInt64 / 2},
	}
}

// StartLeading tells the tracker that this host has become the leader, and resets every session to
// its full TTL. view must include all entries of former leaders. Calling it on a host that is
// already the leader reloads the sessions, which is needed after the state has been replaced.
func (t *Tracker) StartLeading(now int64, view *state.View) {
	t.isLeader, t.hasBatches = true, view.HasRelays()
	t.stateClock.observe(now, view)
	t.renewalInFlight = nil
	t.lastCommitTime = 0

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

// scheduleDeferredWork schedules the next entry that continues deferred work or a deferred deadlock
// search.
func (t *Tracker) scheduleDeferredWork(now int64, view *state.View) {
	t.needsClock = view.HasDeferredDelays()
	due := now + minSearchPause
	if took := now - t.lastDeferredAt; took <= 2*maxSearchPause { // otherwise that entry belonged to an earlier search
		due = max(due, now+min(took, maxSearchPause))
	}

	if view.HasDeferredWork() {
		due = now + deferredWorkPause
	}
	if t.nextDeferredAt == 0 || t.nextDeferredAt > due {
		t.nextDeferredAt = due
	}
}

// StopLeading tells the tracker that this host is no longer the leader. Pending renewals are kept
// for TakeRenewals and TakeBatch.
func (t *Tracker) StopLeading() {
	t.isLeader = false
	clear(t.sessions)
}

func (t *Tracker) IsLeader() bool { return t.isLeader }

// HandleChanges processes applied changes, which must be passed in log order. The view must show
// the state that results from those changes.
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

	// If a search is still deferred long after its last entry was proposed, that entry was lost.
	hasUnscheduledSearch := t.isLeader && t.nextDeferredAt == 0 && view.HasDeferredSearch()
	if hasUnscheduledSearch && now-t.lastDeferredAt > 2*maxSearchPause {
		t.scheduleDeferredWork(now, view)
	}
}

// applyChange updates the leader's timers for one change, and reports whether the change affects
// any session.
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

// extendSession resets a renewed session to its full TTL.
func (t *Tracker) extendSession(now int64, x state.Session) {
	if s, ok := t.sessions[x.ID]; ok {
		s.expiresAt, s.renewed = now+int64(s.ttl), x.Renewed
		t.sessions[x.ID] = s
	}
}

// recount recomputes firstExpiry and shortestTTL.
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
	return len(t.pending) > 0 || t.hasPendingBatch()
}

func (t *Tracker) hasPendingBatch() bool { return t.hasBatches && len(t.batches.sessions) > 0 }

// notePending records the arrival time and TTL of a renewal, which determine when the pending
// renewals are proposed. It must be called before the renewal is queued.
func (t *Tracker) notePending(now int64, session uint64) {
	if !t.hasPending() {
		t.firstPendingAt = now
	}
	if s, ok := t.sessions[session]; ok {
		t.shortestTTL = min(t.shortestTTL, s.ttl)
	}
}

// Renew queues a renewal of a session, outside of any [Batch]. The stamp is the time at which the
// renewal was sent, on the sender's clock, and is written to the log. Only the newest stamp of each
// session is kept.
func (t *Tracker) Renew(now int64, session uint64, stamp int64) {
	t.notePending(now, session)
	if old, exists := t.pending[session]; !exists || stamp > old {
		t.pending[session] = stamp
	}
}

// TakeRenewals returns the renewals that must be forwarded to the leader, as a map from each
// session to the time at which its host sent the renewal. It returns nil on the leader itself.
func (t *Tracker) TakeRenewals() map[uint64]int64 {
	if t.isLeader || len(t.pending) == 0 {
		return nil
	}
	all := t.pending
	t.pending = map[uint64]int64{}
	return all
}

// NextDue returns the time at which TakeDue should next be called. Further input may change that
// time. If nothing is scheduled, NextDue returns false.
func (t *Tracker) NextDue() (at int64, ok bool) {
	if !t.isLeader {
		return 0, false
	}
	at = min(t.firstExpiry, t.stateClock.stepDue())
	if t.canProposeRenewals() {
		at = min(at, t.renewalsDue())
	}
	if t.nextDeferredAt != 0 {
		at = min(at, t.nextDeferredAt)
	}
	return at, at != math.MaxInt64
}

// canProposeRenewals reports whether renewals are pending, and the previous ones have their result.
//
// A host repeats its renewal until it is applied. If the disks are slow, one entry for each
// repetition would keep the log busy, and a busy log needs several syncs for one commit. Nothing is
// lost by waiting, because a later entry could not be committed before the one in flight.
func (t *Tracker) canProposeRenewals() bool {
	return t.hasPending() && t.renewalInFlight == nil
}

// NoteResult records that an entry has been applied or has failed. cmds is what TakeDue returned
// for it. The caller must call NextDue afterward.
func (t *Tracker) NoteResult(now int64, cmds []*statepb.Command, isApplied bool) {
	if !slices.Contains(cmds, t.renewalInFlight) {
		return
	}
	t.renewalInFlight = nil
	t.lastCommitTime = 0
	if isApplied {
		t.lastCommitTime = now - t.lastProposed
	}
}

// renewalsDue returns the time at which to propose the pending renewals. Two delays must both have
// passed: a short one that lets more renewals join the first, and the minimum interval since the
// previous renewal entry. Both are fractions of the shortest TTL among the pending renewals.
//
// After a slow commit, the log stays idle for a quarter of its duration. A follower cannot apply an
// entry while it is storing the next, so its lease would otherwise be extended one sync later.
func (t *Tracker) renewalsDue() int64 {
	pause := int64(t.shortestTTL) / renewalPausesPerTTL
	if t.hasBatches {
		pause = int64(t.shortestTTL) / batchPausesPerTTL
	}
	slowPause := min(t.lastCommitTime+t.lastCommitTime/4, int64(t.shortestTTL)/slowPausesPerTTL)
	pause = max(pause, slowPause)
	return max(t.firstPendingAt+int64(t.shortestTTL)/gatherTimesPerTTL, t.lastProposed+pause)
}

// TakeDue returns the commands that are due, which the caller must propose in a single entry, and
// later pass to NoteResult. It also returns the sessions that will expire as a result. The wall
// argument is the commands' timestamp, in Unix nanoseconds.
func (t *Tracker) TakeDue(now, wall int64) (cmds []*statepb.Command, ended []ExpiredSession) {
	if !t.isLeader {
		return nil, nil
	}

	if t.canProposeRenewals() && now >= t.renewalsDue() {
		t.renewalInFlight = t.takePending(now, wall)
		cmds = append(cmds, t.renewalInFlight)
		t.lastProposed = now
	}

	if t.nextDeferredAt != 0 && now >= t.nextDeferredAt {
		cmd := &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}
		if t.needsClock {
			cmd.Op = &statepb.Command_Renew{Renew: &statepb.Renew{Clock: t.clock, Now: now}}
		}
		cmds = append(cmds, cmd)
		t.nextDeferredAt = 0
		t.lastDeferredAt = now
	}

	if now >= t.stateClock.stepDue() {
		cmds = append(cmds, t.stateClock.step(now, wall))
	}

	cmds, ended = t.appendExpiryCommands(cmds, now, wall)
	t.recount()
	return cmds, ended
}

// takePending removes all pending renewals and returns them as one command.
func (t *Tracker) takePending(now, wall int64) *statepb.Command {
	list := make([]*statepb.Renewal, 0, len(t.pending))
	for _, id := range slices.Sorted(maps.Keys(t.pending)) {
		list = append(list, &statepb.Renewal{Session: id, Stamp: t.pending[id]})
	}
	clear(t.pending)
	op := &statepb.Renew{Renewals: list, Clock: t.clock, Now: now}
	if t.hasPendingBatch() {
		t.encodeBatch(op)
	}
	return &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_Renew{Renew: op}}
}
