// What each user has, for the status and the metrics.

package lockd

import (
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state"
)

// Usage is what one user has: in the cluster, and on this host.
type Usage struct {
	state.Usage
	Locks   int // held and waiting
	Waiting int
	Memory  int // bytes of client memory
}

// UsageByUser returns the usage of each user that has anything.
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

// HasCapacityForLocks reports whether the limits of this host let a user have n more locks.
func (h *Host) HasCapacityForLocks(uid uint32, n int) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.table.HasCapacityForLocks(uid, n)
}

// SharedLimit is a limit that users share.
type SharedLimit struct {
	Name string // as in the flags --max-NAME and --max-user-NAME
	quota.Limit
}

// SharedLimits returns the limits of the cluster and of this host that users share.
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
