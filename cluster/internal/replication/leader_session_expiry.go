package replication

import (
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/ratelog"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/expiry"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// SessionExpirer renews and expires the sessions of all hosts while this host is the leader.
// Package lockd/expiry contains the rules, and this type supplies the clock and the timer. While
// another host is the leader, the SessionExpirer buffers renewals for the LeaderStream: this host's
// own, and those of the hosts that use it as their relay.
//
// It uses CLOCK_MONOTONIC, which stops while the machine is suspended. A leader that was suspended
// therefore expires sessions late, never early. For the same reason, it leaves out the time that
// the clock gains while a time daemon slews it.
type SessionExpirer struct {
	// RenewLease is called for each of this host's renewals once its batch has been applied. It
	// must be set before the first renewal.
	RenewLease func(session uint64, stamp int64)

	log        *ratelog.Log
	propose    ProposeFunc
	wakeStream func()
	start      time.Time // origin of the monotonic clock
	slewMeter  boottime.SlewMeter

	mu      sync.Mutex // locked before the mu of the EntryRouter
	tracker *expiry.Tracker
	timer   *time.Timer // fires when the next command is due; nil if none is
	stopped bool
	lastNow int64 // the latest result of now
	// expiring holds the sessions whose expiry this host has proposed, so that it can print a
	// warning once the expiry is applied. An earlier warning could be false, because this host may
	// have been deposed without knowing it.
	expiring map[uint64]expiry.ExpiredSession

	// hostView is the last view that was passed to this host's lock manager. It and the fields
	// below are used to batch and acknowledge session renewals (renewal_batches.go).
	hostView *state.View // the last view passed to the Host
	// senders maps each follower's stream to a function that tells the follower which log entry
	// contains its session renewals.
	senders     map[expiry.Sender]func(expiry.Receipt)
	lastSender  expiry.Sender
	isGathering bool // a gatherTime timer is pending
}

// ProposeFunc proposes commands as one entry. Unless it returns an error, it later calls done from
// another goroutine, once the entry has been applied or has failed.
type ProposeFunc func(cmds []*statepb.Command, done func(error)) error

// NewSessionExpirer returns a SessionExpirer that acts as a follower until StartLeading is called.
// The expirer submits its commands by calling propose. It calls wakeStream, which may be nil, when
// there are renewals to send to the leader.
func NewSessionExpirer(log *ratelog.Log, propose ProposeFunc, wakeStream func()) *SessionExpirer {
	return &SessionExpirer{
		log: log, propose: propose, wakeStream: wakeStream, start: time.Now(), tracker: expiry.New(rand.Uint64()),
		senders: map[expiry.Sender]func(expiry.Receipt){}, expiring: map[uint64]expiry.ExpiredSession{},
	}
}

// now returns the tracker's time, which never goes back. The caller must hold e.mu.
func (e *SessionExpirer) now() int64 {
	elapsed := time.Since(e.start)
	e.lastNow = max(e.lastNow, int64(elapsed-e.slewMeter.Measure(elapsed).Gained))
	return e.lastNow
}

// A ClockReading is a value of the replicated state's clock, and the local time when this host saw
// it. SeenAt may be later than the true time, but never earlier. A reload hands over the reading,
// so that the clock loses no time.
type ClockReading struct {
	Value  time.Duration
	SeenAt time.Time // zero: unknown
}

// ReadClock returns a reading of the replicated state's clock. After a reload, the new daemon
// process passes the reading to ImportClock.
func (e *SessionExpirer) ReadClock() ClockReading {
	e.mu.Lock()
	defer e.mu.Unlock()
	value, at := e.tracker.ExportClock()
	gained := e.slewMeter.Measure(time.Since(e.start)).Gained
	return ClockReading{Value: value, SeenAt: e.start.Add(time.Duration(at) + gained)}
}

// ImportClock restores the previous daemon's reading of the replicated state's clock after a
// reload. It must be called before any entry is applied. r.SeenAt must have a monotonic clock
// reading (see package time).
func (e *SessionExpirer) ImportClock(r ClockReading) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !r.SeenAt.IsZero() {
		e.tracker.ImportClock(r.Value, int64(r.SeenAt.Sub(e.start)))
	}
}

// HandleChanges updates the session timers from the changes of applied entries; view is the
// resulting state. It is called by the goroutine that applies entries.
func (e *SessionExpirer) HandleChanges(changes []state.Change, view *state.View) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.HandleChanges(e.now(), changes, view)
	e.logExpired(changes)
	e.proposeDue()
}

// logExpired logs each applied session expiry that this host proposed. The caller must hold e.mu.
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

// StartLeading starts timing all sessions, giving each a full TTL from now. It takes a function
// that returns the state, so that it can read the state while holding its mutex. Otherwise it could
// miss a change from a concurrent HandleChanges.
func (e *SessionExpirer) StartLeading(view func() *state.View) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.StartLeading(e.now(), view())
	e.proposeDue()
}

// StopLeading stops timing sessions, which becomes the next leader's job.
func (e *SessionExpirer) StopLeading() {
	e.mu.Lock()
	e.tracker.StopLeading()
	e.proposeDue()
	e.mu.Unlock()
	e.wake()
}

// HandleSnapshot is called when a snapshot has replaced the state. On the leader, it gives every
// session a full TTL from now.
func (e *SessionExpirer) HandleSnapshot(view *state.View) {
	e.mu.Lock()
	defer e.mu.Unlock()
	clear(e.expiring)
	if e.tracker.IsLeader() {
		e.tracker.StartLeading(e.now(), view)
		e.proposeDue()
	}
}

// Renew queues the renewal of a session, together with the timestamp that its host supplied. On the
// leader, it goes into the next renewal entry. On any other host, it is buffered to be sent to the
// leader.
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

// IsRenewalOverdue reports whether this host is the leader, and some host has missed a renewal.
func (e *SessionExpirer) IsRenewalOverdue() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tracker.IsRenewalOverdue(e.now())
}

func (e *SessionExpirer) wake() {
	if e.wakeStream != nil {
		e.wakeStream()
	}
}

// takeRenewals removes and returns the renewals to forward to the leader, as a map from session ID
// to timestamp. On the leader itself, the result is empty.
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
		// If the entry fails, the hosts repeat their renewals, and the tracker its expiries.
		if e.propose(cmds, func(err error) { e.handleResult(cmds, err) }) != nil {
			e.tracker.NoteResult(now, cmds, false)
		}
	}
}

func (e *SessionExpirer) handleResult(cmds []*statepb.Command, err error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.NoteResult(e.now(), cmds, err == nil)
	e.proposeDue()
}

// Stop stops the timer. Nothing is proposed afterwards.
func (e *SessionExpirer) Stop() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.stopped = true
	e.proposeDue()
}
