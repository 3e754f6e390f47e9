package sim

import (
	"time"

	"github.com/lockfs/lockfs/cluster/relay"
	"github.com/lockfs/lockfs/lockd/expiry"
	"github.com/lockfs/lockfs/lockd/internal/lease"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// host simulates one host. It is a simplified version of lockd.Host, built around a real lock
// table and a real lease.
type host struct {
	s            *sim
	id           int
	name         string
	ttl          int64   // of its sessions
	rate         float64 // speed of its clock relative to real time
	offset       int64
	slept        int64        // total time for which its monotonic clock was stopped
	state        *state.State // survives a crash, because the log is on disk
	lastSnapshot *state.View
	view         *state.View
	life         int    // incremented at each start and crash; stale events are ignored
	reads        uint32 // the newest format level that its version supports

	up               bool
	needsCheck       bool  // its table may have changed since the last check
	cutUntil         int64 // it is partitioned until then
	logHeldUntil     int64 // it applies no entries until then
	pausedUntil      int64 // its daemon is stopped until then
	unawareUntil     int64 // it does not learn who the leader is until then
	deferred         []func()
	catchUpScheduled bool
	isHandingOver    bool // its table is paused

	knownLeader  *host // the leader, as far as the host knows
	leadsTerm    int   // the term for which it was elected; 0: none
	barrier      uint64
	isLeading    bool
	tracker      *expiry.Tracker
	trackerTimer int64 // the tracker due time for which a timer is pending

	link                 *link       // nil: it has no relay
	relayView            *state.View // its relay's state, as of the last entry received
	lastRelay            string
	progress             relay.Progress
	lastCountedRenewal   int64 // local time
	slowSince, slowUntil int64

	table    *table.Table
	procs    []*proc
	unlinked []uint64
	ended    map[uint64]*statepb.EndedFile // copies of deleted files, by inode number

	session       uint64
	formerSession uint64      // an earlier session of this host that has yet to end
	lease         lease.Lease // of the latest session, in local time
	guardedLease  *guardedLease
	nonce         uint64
	firstNonce    uint64 // the first nonce since the daemon started
	nonceSent     int64  // local time of the first request with this nonce
	seq           uint64
	unacked       []*pendingCommand
	resending     bool // resend is scheduled

	reported     []*reportedItem // in this session, ordered by ID
	lastReportID uint64
	answers      map[uint64]answeredRounds // its replies to suspicions, by suspicion ID
}

// pendingCommand is a command whose result has not arrived yet.
type pendingCommand struct {
	cmd  *statepb.Command
	at   int64
	done func(state.Change, bool) // the bool is false if the result was missed
}

// localTime returns the time of the host's clock.
func (h *host) localTime() int64 { return h.localTimeAt(h.s.now) }

func (h *host) localTimeAt(at int64) int64 { return h.offset + int64(float64(at)*h.rate) }

// monotonicTime returns the time of the host's monotonic clock, which stops while the machine
// sleeps.
func (h *host) monotonicTime() int64 { return h.localTime() - h.slept }

// Parent and Ephemeral implement table.Tree.
func (h *host) Parent(ino uint64) (uint64, bool) {
	n := h.view.Node(ino)
	if n == nil {
		return 0, false
	}
	return n.Parent, true
}

func (h *host) Ephemeral(ino uint64) bool {
	n := h.view.Node(ino)
	return n != nil && n.Ephemeral
}

func (h *host) IsEphemeralFile(ino uint64) bool { return h.view.IsEphemeral(h.view.Node(ino)) }

// start starts the host's daemon, initially or after a crash.
func (h *host) start() {
	s := h.s
	h.life++
	h.up, h.session, h.seq, h.unacked = true, 0, 0, nil
	h.resending = false
	h.view = h.state.View()
	h.tracker, h.trackerTimer, h.knownLeader = expiry.New(uint64(h.id)<<32|uint64(h.life)), 0, nil
	h.unlinked, h.ended = nil, map[uint64]*statepb.EndedFile{}
	h.newTable()

	h.catchUpSoon()
	h.firstNonce = h.nonce + 1
	h.openSession()

	h.repeat(10*ms, h.tick)
	h.repeat(100*ms, h.renew)
	if s.cfg.voters < s.cfg.hosts {
		h.repeat(relayTimeout/relay.HeartbeatsPerTimeout, h.tendLinks)
	}
	h.repeat(200*ms, h.resend)
	h.repeat(h.s.cfg.reportInterval, h.sendReports)
	h.repeat(50*ms, h.answerSuspicions)

	h.procs = nil
	for range s.cfg.procs {
		s.procCount++
		p := &proc{h: h, owner: s.procCount, isPosix: s.procCount%3 > 0}
		h.procs = append(h.procs, p)
		p.scheduleStep()
	}
}

func (h *host) newTable() {
	var reports table.Reports
	if !h.ignoresOrder() {
		reports = h
	}
	h.table = table.New(table.Config{
		Reports:    reports,
		MaxGrants:  []uint8{0, 0, 1, 2, 0}[h.s.seed%5],
		IsReserved: func(ino uint64) bool { return ino%3 == 0 }, // any answer must be safe
		Tree:       h, CohortSize: h.s.cfg.cohort, MaxIdle: h.s.cfg.idleMax, IdleTimeout: 500 * time.Millisecond,
		ShortIdleTimeout: []time.Duration{5, 50, 200, 400}[h.s.seed/4%4] * time.Millisecond, UnusedWriteTimeout: 100 * time.Millisecond,
	})
	h.table.Tick(h.localTime())
}

// repeat runs a callback at random intervals, with mean d, until the daemon crashes.
func (h *host) repeat(d int64, do func()) {
	var again func()
	again = func() {
		do()
		h.schedule(d/2+h.s.rng.Int64N(d), again)
	}
	h.schedule(h.s.rng.Int64N(d), again)
}

// openSession requests a session until the host has one. Retries carry the same request ID (the
// nonce), so the lease must be measured from the first attempt. To avoid starting with a nearly
// expired lease, the host switches to a new nonce after a quarter of the TTL.
func (h *host) openSession() {
	h.session, h.unacked = 0, nil
	h.nonce++
	h.nonceSent = h.localTime()
	nonce := h.nonce
	var ask func()
	ask = func() {
		switch {
		case h.nonce != nonce || h.session != 0:
			return
		case h.localTime()-h.nonceSent > h.ttl/4:
			h.openSession()
			return
		}
		if h.formerSession != 0 && h.s.mayEndSession(h.formerSession) {
			h.endSession(h.formerSession, statepb.EndReason_RESTART)
		}
		h.sendControl(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{
			Host: h.name, Nonce: uint64(h.id)<<32 | nonce, Ttl: h.ttl,
		}}})
		h.schedule(200*ms, ask)
	}
	ask()
}

// sendControl sends a command without a session.
func (h *host) sendControl(cmd *statepb.Command) {
	entry := state.EncodeEntry([]*statepb.Command{cmd})
	h.send(func(to *host) { to.appendEntry(entry) })
}

func (h *host) endSession(id uint64, why statepb.EndReason) {
	h.sendControl(&statepb.Command{Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{Session: id, Reason: why}}})
}

// tick advances the table's clock, and opens a new session if the lease has expired.
func (h *host) tick() {
	h.table.Tick(h.localTime())
	if h.session != 0 && !h.table.InSession() {
		h.rejoin()
	}
	h.flush()
}

// tickIfDue calls tick if the table's deadline has passed.
func (h *host) tickIfDue() {
	if h.localTime() >= h.table.Deadline() {
		h.tick()
	}
}

// extendLease passes an applied renewal to the lease. The host sent it at the given local time.
func (h *host) extendLease(sentAt int64) {
	if h.lease.Extend(lease.Renewal{SentAt: sentAt, Now: h.localTime()}) {
		h.publishLease()
	}
}

// publishLease tells the guard, the table and the holders of keyed locks about the lease.
func (h *host) publishLease() {
	h.checkLeaseEnd()
	h.guardedLease.end = h.lease.End()
	h.table.RenewLease(h.lease.JeopardyStart(), h.lease.End())
	h.extendDeadlines()
}

// propose assigns cmd a sequence number and adds it to the pending commands. It does not send it.
func (h *host) propose(cmd *statepb.Command, done func(state.Change, bool)) {
	h.seq++
	cmd.Session, cmd.Seq, cmd.TimeUnixNs = h.session, h.seq, h.localTime()
	h.unacked = append(h.unacked, &pendingCommand{cmd, h.s.now, done})
}

// sendFrom sends the pending commands whose sequence number is at least the given one. They all go
// into a single entry.
func (h *host) sendFrom(from uint64) {
	var cmds []*statepb.Command
	for _, p := range h.unacked {
		if p.cmd.Seq >= from {
			cmds = append(cmds, p.cmd)
			p.at = h.s.now
		}
	}
	if len(cmds) > 0 {
		entry := state.EncodeEntry(cmds)
		h.send(func(to *host) { to.appendEntry(entry) })
	}
}

// resend sends the pending commands again if the oldest has had no result for 150 ms.
func (h *host) resend() {
	if len(h.unacked) > 0 && h.s.now-h.unacked[0].at > 150*ms {
		h.sendFrom(0)
	}
}

// flush processes the table's proposals and events until none are left.
func (h *host) flush() {
	before := h.seq
	h.needsCheck = h.needsCheck || h.table.HasOutput()
	for h.table.HasOutput() {
		out := h.table.TakeOutput()
		if len(out.Proposals) > 0 {
			h.withdrawEndedWaits()
		}
		for _, cmd := range out.Proposals {
			h.s.tracef("%s: proposes %v", h.name, cmd)
			h.propose(cmd, nil)
		}
		for _, e := range out.Events {
			h.deliverEvent(e)
		}
	}
	if h.seq > before {
		h.sendFrom(before + 1)
	}
}

// deliverEvent passes an event from the lock table to the process that it concerns.
func (h *host) deliverEvent(e table.Event) {
	if e.Lock == nil {
		h.s.tracef("%s: %v", h.name, e.Kind)
		return
	}
	k := e.Lock.User.(*lock)
	if e.Kind != table.Blocking {
		h.s.tracef("%s: %v: %v %v token %d.%d %v", h.name, k, e.Kind, e.Mode, e.Token>>20, e.Token&(1<<20-1), e.Reason)
	}
	k.handleEvent(e)
}
