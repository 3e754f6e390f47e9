// How a host gets a session: it proposes to open one until the state has done so.

package lockd

import (
	"log/slog"
	"math/rand/v2"
	"slices"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// openAttempt is the attempt to open a session.
type openAttempt struct {
	nonce         uint64 // names the attempt; 0: there is none
	stamp         int64  // when it was first sent: the lease counts from then
	sent          int64  // when it was last sent
	formerSession uint64 // the former session, to be ended before; 0: none

	// holders of the former session are being ended: until they are dead it may only expire
	awaitsHolders bool

	// nonces of ended attempts: a session that one of them opens later is ended
	staleNonces map[uint64]bool
	attempts    uint64 // attempts that were given up
}

// maxStaleNonces bounds the nonces that are remembered. A session that was opened by a forgotten one
// expires.
const maxStaleNonces = 256

// open proposes to open a session. The ticker calls it until there is one. A lease counts from the
// first attempt with a nonce. So after a quarter of the time to live a new nonce is used, or the
// lease would begin with too little time left.
func (s *session) open() {
	now := s.cfg.Now()
	o := &s.openAttempt
	if o.formerSession != 0 && o.awaitsHolders {
		return
	}
	if o.nonce == 0 || now-o.stamp > int64(s.cfg.SessionTTL/4) {
		if o.nonce != 0 {
			s.giveUpAttempt()
		}
		o.nonce, o.stamp = s.newNonce(), now
	}
	o.sent = now
	if o.formerSession != 0 {
		s.proposeClose(o.formerSession, statepb.EndReason_RESTART)
	}
	s.proposer.queueControl(&statepb.Command{
		TimeUnixNs: s.wallTime().UnixNano(),
		Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{
			Host: s.cfg.Name, Nonce: o.nonce, Uid: s.cfg.UID, Gid: s.cfg.GID, Version: s.cfg.Version, BootId: s.cfg.BootID,
			Ttl: int64(s.cfg.SessionTTL),
		}},
	})
}

// retireNonce remembers the nonce of an ended attempt: its command may have been proposed more than
// once, and may open another session later.
func (o *openAttempt) retireNonce() {
	if o.staleNonces == nil || len(o.staleNonces) >= maxStaleNonces {
		o.staleNonces = make(map[uint64]bool)
	}
	o.staleNonces[o.nonce] = true
}

// giveUpAttempt ends an attempt to open a session. It logs the first, second, fourth … one.
func (s *session) giveUpAttempt() {
	o := &s.openAttempt
	o.retireNonce()
	o.attempts++
	if o.attempts&(o.attempts-1) == 0 {
		s.notifier.logLater(slog.LevelWarn, "cannot open a session yet: the cluster has no majority, or its limit of sessions is reached",
			"attempts", o.attempts)
	}
}

// newNonce returns a number for one attempt to open a session. Its high half names the run of the
// daemon, see isSameRun.
func (s *session) newNonce() uint64 { return s.instance | uint64(rand.Uint32()) }

// isSameInstance reports whether two nonces are of one run of a daemon.
func isSameInstance(a, b uint64) bool { return instanceOf(a) == instanceOf(b) }

func instanceOf(nonce uint64) uint32 { return uint32(nonce >> 32) }

// proposeClose proposes to end a session of this host.
func (s *session) proposeClose(id uint64, reason statepb.EndReason) {
	s.proposer.queueControl(&statepb.Command{
		TimeUnixNs: s.wallTime().UnixNano(),
		Op:         &statepb.Command_EndSession{EndSession: &statepb.EndSession{Session: id, Reason: reason}},
	})
}

// closeFormerSessions ends the sessions of former runs of this daemon that are provably dead. The
// others expire. The writers of a fenced holder need not use the mount, so they may live until the
// end of the lease. A different boot ID is no proof, because this machine may be a clone whose
// original still runs. But the clone of a cluster's only host is a cluster of its own.
func (s *session) closeFormerSessions() {
	v := s.View()
	for former := range v.Sessions() {
		if former.Host != s.cfg.Name || former.ID == s.id() {
			continue
		}
		isAlone, knowsBoots := v.HostCount() == 1, former.BootID != "" && s.cfg.BootID != ""
		isSameBoot := former.BootID == s.cfg.BootID
		isUnused := slices.Contains(s.unusedInstances, instanceOf(former.Nonce)) && !v.HasFencedLocks(former.ID)
		if (isAlone && isUnused) || (knowsBoots && isSameBoot && isUnused) || (knowsBoots && !isSameBoot && isAlone) {
			s.lowerFormerLocks(former, v)
			s.proposeClose(former.ID, statepb.EndReason_RESTART)
		}
	}
}

// InstanceID identifies all sessions that this daemon opens between its start and its exit. A reload
// preserves the number.
func (h *Host) InstanceID() uint32 { return instanceOf(h.session.instance) }

// InstancesWithSessions returns those of the given runs that still have a session in this host's name.
func (h *Host) InstancesWithSessions(runs []uint32) (alive []uint32) {
	for s := range h.View().Sessions() {
		if run := instanceOf(s.Nonce); s.Host == h.cfg.Name && slices.Contains(runs, run) && !slices.Contains(alive, run) {
			alive = append(alive, run)
		}
	}
	return alive
}

// CloseUnusedSessions gives a started host a new value for Config.UnusedRuns.
func (h *Host) CloseUnusedSessions(runs []uint32) {
	h.mu.Lock()
	defer h.unlock()
	if h.phase == phaseRunning {
		h.session.unusedInstances = runs
		h.session.closeFormerSessions()
	}
}

// handleSessionOpened handles the opening of a session in the name of this host.
func (h *Host) handleSessionOpened(c *state.Change, v *state.View) {
	s := &h.session
	o := &s.openAttempt
	if c.Session == 0 {
		return // refused; the ticker tries again
	}
	if c.Nonce != o.nonce || o.nonce == 0 {
		if o.staleNonces[c.Nonce] && !h.session.isOwn(c.Session) {
			s.proposeClose(c.Session, statepb.EndReason_LEAVE)
		}
		return
	}
	if h.phase == phaseNew || h.phase == phaseClosed {
		return
	}
	start := o.stamp
	o.retireNonce()
	*o = openAttempt{staleNonces: o.staleNonces}
	ttl := int64(h.cfg.SessionTTL)
	s.lease = lease{session: c.Session, ttl: ttl, renewalSent: start, renewalDue: start + ttl/renewalsPerTTL}
	s.currentID.Store(c.Session)
	s.setLease(start)
	h.proposer.startQueue(c.Session)
	h.table.Tick(h.cfg.Now())
	h.table.StartSession(c.Session, v.TokenBase())
	h.table.RenewLease(s.lease.jeopardyStart, s.lease.end)
	h.proposer.queueSessionlessCommands()
	s.closeFormerSessions()
	h.notifier.remote.updateWatched(v, s.id())
	h.notifier.renewWatches(v)
	close(s.opened)
	h.notifier.logLater(slog.LevelInfo, "session open", "session", c.Session, "index", c.Index)
}

// isOwn reports whether a session belongs or belonged to this run of the daemon.
func (s *session) isOwn(id uint64) bool {
	return id == s.id() || s.proposer.isFormerSession(id) || id == s.openAttempt.formerSession
}
