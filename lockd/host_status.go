// This file provides the host's status, its counters and each user's resource usage, for listings
// and metrics.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

// Status is a snapshot of a host's condition, as shown in `.lockfs/status` and in metrics.
type Status struct {
	Name       string
	Session    uint64 // 0 if there is no session
	Lease      time.Duration
	Jeopardy   bool
	Draining   bool      // the host is shutting down
	DrainStart time.Time // when `lockfs drain` began; zero without a drain, and in a shutdown
	Index      uint64    // last applied log index
	Leader     string
	Locks      int    // held locks plus waiting requests
	Waiting    int    // waiting requests
	Cached     int    // cached locks that no process is using
	Pending    int    // commands awaiting a result
	Deadlocks  uint64 // waits failed with ErrDeadlock since startup
	Losses     uint64 // sessions lost since startup
	Counters   Counters
	Nodes      uint64
	Bytes      uint64
}

// States lists the possible results of Status.State.
var States = []string{"safe", "jeopardy", "lost", "draining"}

// State summarizes the status in one word: "safe", "jeopardy" (half of the lease has passed),
// "lost" (there is no session) or "draining" (in a drain or a shutdown).
func (s Status) State() string {
	switch {
	case s.Draining:
		return "draining"
	case s.Session == 0:
		return "lost"
	case s.Jeopardy:
		return "jeopardy"
	case !s.DrainStart.IsZero():
		return "draining"
	}
	return "safe"
}

// Counters counts events since the daemon started.
type Counters struct {
	Grants       uint64    // locks and conversions granted
	CachedGrants uint64    // grants made immediately from the cache
	Waits        uint64    // requests that could not be granted immediately
	Busy         uint64    // failed try-locks
	Timeouts     uint64    // waits that timed out
	Interrupts   uint64    // waits that were interrupted
	Blocking     uint64    // blocking notices sent to holders
	LocksLost    uint64    // locks lost or revoked, for any reason
	Commands     uint64    // commands proposed
	Entries      uint64    // log entries proposed for those commands
	Failed       uint64    // failed proposals, whose commands are proposed again
	RangeLocks   uint64    // requests for byte-range locks
	Notices      uint64    // notices published to subscribers
	Recalls      uint64    // host locks recalled for other hosts
	Reports      uint64    // locks and waits reported to the cluster
	Commits      uint64    // values committed
	Proposal     Latency   // time from proposing an entry until it is committed
	WaitTimes    LockTimes // time from a request until its grant
	HoldTimes    LockTimes // time from a grant until the release, loss or next conversion
	Subscribers  int
}

// Status returns a snapshot of the host's session, locks and counters.
func (h *Host) Status() Status {
	v := h.View()
	s := Status{Name: h.cfg.Name, Lease: h.LeaseLeft(), Index: v.Index()}
	s.Nodes, s.Bytes = v.Counts()
	h.lockAndUpdateTime()
	defer h.unlock()
	h.session.addToStatus(&s)
	s.Draining = h.phase == phaseDraining
	if !s.Draining {
		s.DrainStart = h.drain.startTime()
	}
	s.Leader = h.leader
	s.Locks = h.table.Len()
	s.Waiting = h.table.WaitingCount()
	s.Cached = h.table.CachedCount()
	h.deadlocks.addToStatus(&s)
	s.Counters = h.counts
	s.Counters.WaitTimes.Counts[0] += h.counts.CachedGrants // added here to keep cached locks fast
	h.notifier.addToStatus(&s)
	s.Pending = h.proposer.pendingCount()
	return s
}

// LongestWait returns the age of this host's oldest waiting lock or byte-range request, or 0 if
// there is none.
func (h *Host) LongestWait() time.Duration {
	h.mu.Lock()
	defer h.unlock()
	return h.reporter.longestWait(h.cfg.Now())
}

// ReleaseCachedLocks starts releasing all cached locks, without waiting for that to finish.
func (h *Host) ReleaseCachedLocks() {
	h.lockAndUpdateTime()
	h.table.ReleaseIdle()
	h.ticker.tickFast()
	h.unlock()
}

// SetLeader records the name of the cluster's leader, or "" if there is none, and notifies
// subscribers of a change. Package cluster calls it.
func (h *Host) SetLeader(name string) {
	h.mu.Lock()
	if h.leader != name {
		h.leader = name
		h.hasLostLeader.Store(name == "")
		h.notifier.publish(notice.Notice{Kind: notice.Leader, Time: h.wallTime(), By: notice.ProcessIdentity{Host: name}})
	}
	h.unlock()
}

// HasLostLeader reports whether this host once knew a leader but currently knows none. It takes no
// mutex.
func (h *Host) HasLostLeader() bool { return h.hasLostLeader.Load() }

// OtherNamespaceRequests returns the number of lock requests from processes in other PID
// namespaces.
func (h *Host) OtherNamespaceRequests() uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.deadlocks.otherNamespaceRequests()
}

// Usage is one user's resource usage. The embedded state.Usage is cluster-wide, and the other
// fields cover this host only.
type Usage struct {
	state.Usage
	Locks   int // held locks plus waiting requests
	Waiting int
	Memory  int // bytes of client memory
}

// UsageByUser returns the resource usage of each user that has any, keyed by UID.
func (h *Host) UsageByUser() map[uint32]*Usage {
	byUser := make(map[uint32]*Usage)
	usageOf := func(uid uint32) *Usage {
		if byUser[uid] == nil {
			byUser[uid] = new(Usage)
		}
		return byUser[uid]
	}
	for uid, u := range h.View().Usages() {
		usageOf(uid).Usage = u
	}
	for uid, bytes := range h.memory.ByUser() {
		usageOf(uid).Memory = bytes
	}
	h.mu.Lock()
	locks, waiting := h.table.CountsByUser()
	h.mu.Unlock()
	for uid, n := range locks {
		u := usageOf(uid)
		u.Locks, u.Waiting = n, waiting[uid]
	}
	return byUser
}

// HasCapacityForLocks reports whether this host's limits allow a user to take n more locks.
func (h *Host) HasCapacityForLocks(uid uint32, n int) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.table.HasCapacityForLocks(uid, n)
}

// SharedLimit is a named resource limit, with a total for all users and a maximum per user.
type SharedLimit struct {
	Name string // as in the flags --max-NAME and --max-user-NAME
	quota.Limit
}

// SharedLimits returns the cluster's limits on nodes and bytes, and this host's limits on locks,
// waiters and client memory.
func (h *Host) SharedLimits() []SharedLimit {
	cluster, table := h.View().Limits(), h.table.Config()
	return []SharedLimit{
		{"nodes", quota.Limit{Total: cluster.Nodes, PerUser: cluster.UserNodes}},
		{"bytes", quota.Limit{Total: cluster.Bytes, PerUser: cluster.UserBytes}},
		{"locks", table.LockLimit()},
		{"waiters", table.WaitLimit()},
		{"client-memory", h.memory.Limit()},
	}
}
