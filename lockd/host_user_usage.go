// This file reports resource usage per user, for status and metrics.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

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
