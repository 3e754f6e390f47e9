package replication

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/ratelog"
	"github.com/lockfs/lockfs/lockd/expiry"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// SessionExpirer renews and ends the sessions of all hosts while this host leads. Package
// lockd/expiry has the rules; this type gives them a clock and a timer. While another host leads,
// it keeps the renewals of this host and its followers for the LeaderStream.
//
// Its clock is CLOCK_MONOTONIC, which stops while the machine sleeps. So a leader that slept ends
// sessions late, never early.
type SessionExpirer struct {
	// RenewLease gets each renewal of this host that was applied in a batch. It must be set before
	// the first one.
	RenewLease func(session uint64, stamp int64)

	log        *ratelog.Log
	propose    func(cmds []*statepb.Command)
	wakeStream func()
	start      time.Time // of the clock

	mu      sync.Mutex // locked before the mu of the EntryRouter
	tracker *expiry.Tracker
	timer   *time.Timer // runs while something will be due
	stopped bool
	// The sessions whose end this host has proposed. It may have lost the lead without knowing it,
	// so it logs an end only when that is applied.
	expiring map[uint64]expiry.ExpiredSession

	// For batches (renewal_batches.go).
	hostView    *state.View                            // the last view that the host got
	senders     map[expiry.Sender]func(expiry.Receipt) // the streams of followers
	lastSender  expiry.Sender
	isGathering bool // a timer will wake the stream
}

// NewSessionExpirer returns a SessionExpirer of a host that does not lead. propose proposes
// commands; wakeStream is called when there are renewals for the leader, and may be nil.
func NewSessionExpirer(log *ratelog.Log, propose func([]*statepb.Command), wakeStream func()) *SessionExpirer {
	return &SessionExpirer{
		log: log, propose: propose, wakeStream: wakeStream, start: time.Now(), tracker: expiry.New(rand.Uint64()),
		senders: map[expiry.Sender]func(expiry.Receipt){}, expiring: map[uint64]expiry.ExpiredSession{},
	}
}

func (e *SessionExpirer) now() int64 { return int64(time.Since(e.start)) }

// A ClockReading is a value of the state's clock, and a time by which this host had applied it.
type ClockReading struct {
	Value  time.Duration
	SeenAt time.Time // zero: unknown
}

// ReadClock returns what the next daemon passes to ContinueClock.
func (e *SessionExpirer) ReadClock() ClockReading {
	e.mu.Lock()
	defer e.mu.Unlock()
	value, at := e.tracker.ExportClock()
	return ClockReading{Value: value, SeenAt: e.start.Add(time.Duration(at))}
}

// ImportClock must be called before any entry is applied. SeenAt needs a monotonic reading.
func (e *SessionExpirer) ImportClock(r ClockReading) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !r.SeenAt.IsZero() {
		e.tracker.ImportClock(r.Value, int64(r.SeenAt.Sub(e.start)))
	}
}

// HandleChanges takes the changes of applied entries, and the state after them. The goroutine that
// applies entries calls it.
func (e *SessionExpirer) HandleChanges(changes []state.Change, view *state.View) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.HandleChanges(e.now(), changes, view)
	e.logExpired(changes)
	e.proposeDue()
}

// logExpired logs the sessions that have ended as this host proposed. The caller holds mu.
func (e *SessionExpirer) logExpired(changes []state.Change) {
	for i := range changes {
		c := &changes[i]
		if c.Kind != state.SessionEnded {
			continue
		}
		if x, ok := e.expiring[c.Session]; ok && c.Reason == state.ReasonExpired {
			e.log.Warn("session "+strconv.FormatUint(x.Session, 10), "session expired: its host did not renew it in time; its locks are released",
				"host", x.Host, "session", x.Session, "ttl", x.TTL)
		}
		delete(e.expiring, c.Session)
	}
}

// StartLeading gives every session a full TTL from now. It calls view when Applied cannot come
// between, so no change is missed.
func (e *SessionExpirer) StartLeading(view func() *state.View) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.StartLeading(e.now(), view())
	e.proposeDue()
}

// StopLeading leaves the sessions to the next leader.
func (e *SessionExpirer) StopLeading() {
	e.mu.Lock()
	e.tracker.StopLeading()
	e.proposeDue()
	e.mu.Unlock()
	e.wake()
}

// HandleSnapshot gives every session a full TTL from now, if this host leads, because a snapshot replaced
// the state.
func (e *SessionExpirer) HandleSnapshot(view *state.View) {
	e.mu.Lock()
	defer e.mu.Unlock()
	clear(e.expiring)
	if e.tracker.IsLeader() {
		e.tracker.StartLeading(e.now(), view)
		e.proposeDue()
	}
}

// Renew puts the renewal of a session, with its stamp, into the next entry of renewals.
func (e *SessionExpirer) Renew(session uint64, stamp int64) {
	e.mu.Lock()
	e.tracker.Renew(e.now(), session, stamp)
	e.proposeDue()
	leading := e.tracker.IsLeader()
	e.mu.Unlock()
	if !leading {
		e.wake()
	}
}

func (e *SessionExpirer) wake() {
	if e.wakeStream != nil {
		e.wakeStream()
	}
}

// takeRenewals takes the renewals that another host must propose, as stamps by session. There are
// none while this host leads.
func (e *SessionExpirer) takeRenewals() map[uint64]int64 {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tracker.TakeRenewals()
}

// proposeDue proposes the commands that are due, and sets the timer for the next ones. The caller
// holds mu.
func (e *SessionExpirer) proposeDue() {
	if e.timer != nil {
		e.timer.Stop()
		e.timer = nil
	}
	for !e.stopped {
		at, ok := e.tracker.NextDue()
		if !ok {
			return
		}
		now := e.now()
		if at > now {
			e.timer = time.AfterFunc(time.Duration(at-now), func() {
				e.mu.Lock()
				defer e.mu.Unlock()
				e.proposeDue()
			})
			return
		}
		cmds, ended := e.tracker.TakeDue(now, time.Now().UnixNano())
		for _, x := range ended {
			e.expiring[x.Session] = x
		}
		e.propose(cmds)
	}
}

// Stop stops the timer. Nothing is proposed afterwards.
func (e *SessionExpirer) Stop() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.stopped = true
	e.proposeDue()
}
