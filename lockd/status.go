// Status and counters, for listings and metrics.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
)

// Status describes a host, for `.lockfs/status` and the like.
type Status struct {
	Name      string
	Session   uint64 // 0: there is none
	Lease     time.Duration
	Jeopardy  bool
	Draining  bool
	Index     uint64 // applied
	Leader    string
	Locks     int    // held and waiting
	Waiting   int    // of these, waiting
	Cached    int    // cached locks: no process uses them
	Pending   int    // commands not answered yet
	Deadlocks uint64 // waits ended since the start
	Losses    uint64 // sessions lost since the start
	Counters  Counters
	Nodes     uint64
	Bytes     uint64
}

// States are the possible results of State.
var States = []string{"safe", "jeopardy", "lost", "draining"}

// State returns one word for the host: safe, jeopardy (half of its lease is over), lost (it has no
// session) or draining.
func (s Status) State() string {
	switch {
	case s.Draining:
		return "draining"
	case s.Session == 0:
		return "lost"
	case s.Jeopardy:
		return "jeopardy"
	}
	return "safe"
}

// Counters count events since the start.
type Counters struct {
	Grants       uint64  // locks and conversions granted
	CachedGrants uint64  // granted at once from the cache
	Waits        uint64  // requests that could not be granted at once
	Busy         uint64  // tries that were refused
	Timeouts     uint64  // waits that ended by their timeout
	Interrupts   uint64  // waits that were interrupted
	Blocking     uint64  // blocking notices to holders
	LocksLost    uint64  // with the session, or by their time to live
	Commands     uint64  // proposed
	Entries      uint64  // with these commands
	Failed       uint64  // entries whose proposal failed: their commands are proposed again
	RangeLocks   uint64  // requests for byte-range locks
	Notices      uint64  // to subscribers
	Recalls      uint64  // of host locks, for other hosts
	Reports      uint64  // locks and waits reported to the cluster
	Commits      uint64  // of values
	Proposal     Latency // time from the proposal of an entry until a majority has stored it
	Subscribers  int
}

// Status returns the status of the host.
func (h *Host) Status() Status {
	v := h.View()
	s := Status{Name: h.cfg.Name, Lease: h.LeaseLeft(), Index: v.Index()}
	s.Nodes, s.Bytes = v.Counts()
	h.lockAndUpdateTime()
	defer h.unlock()
	s.Session, s.Jeopardy, s.Draining, s.Leader = h.session.id(), h.session.lease.jeopardy, h.phase == phaseDraining, h.leader
	s.Locks, s.Waiting, s.Cached = h.table.Len(), h.table.WaitingCount(), h.table.CachedCount()
	s.Deadlocks, s.Losses, s.Counters = h.deadlocks.brokenCount, h.session.losses, h.counts
	s.Counters.Subscribers = h.notifier.subs.Len()
	s.Pending = h.proposer.pendingCount()
	return s
}

// LongestWait returns how long the oldest waiting request of this host has waited, for a lock or a
// byte range. It returns 0 if none waits.
func (h *Host) LongestWait() time.Duration {
	h.mu.Lock()
	defer h.unlock()
	return h.reporter.longestWait(h.cfg.Now())
}

// ReleaseCachedLocks releases all cached locks, within a moment. Package cluster calls it.
func (h *Host) ReleaseCachedLocks() {
	h.lockAndUpdateTime()
	h.table.ReleaseIdle()
	h.ticker.tickFast()
	h.unlock()
}

// SetLeader sets the host that leads the cluster, for status and notices; empty: none. Package
// cluster calls it.
func (h *Host) SetLeader(name string) {
	h.mu.Lock()
	if h.leader != name {
		h.leader = name
		h.hasLostLeader.Store(name == "")
		h.notifier.publish(notice.Notice{Kind: notice.Leader, Time: h.wallTime(), By: notice.ProcessIdentity{Host: name}})
	}
	h.unlock()
}

// HasLostLeader reports whether this host has known a leader, and knows none at present. It takes
// no lock.
func (h *Host) HasLostLeader() bool { return h.hasLostLeader.Load() }
