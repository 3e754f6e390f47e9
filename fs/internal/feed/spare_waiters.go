package feed

import (
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/quota"
)

// waitLimitOf returns the host's limit on waiting requests, or nil if the user has no limit of
// their own.
func waitLimitOf(host *lockd.Host, uid uint32) *quota.Limit {
	for _, limit := range host.SharedLimits() {
		if limit.Name == "waiters" && limit.PerUser != 0 && uid != quota.Root {
			return &limit.Limit
		}
	}
	return nil
}

// countSpareWaiters returns how many more requests the feed's user may queue on this host.
func (f *Feed) countSpareWaiters() int {
	ownSpare := int(f.waitLimit.PerUser)
	sharedSpare := int(f.waitLimit.Total - f.waitLimit.Reserve())
	for uid, usage := range f.table.Host.UsageByUser() {
		sharedSpare -= usage.Waiting
		if uid == f.key.UID {
			ownSpare -= usage.Waiting
		}
	}
	return max(0, min(ownSpare, sharedSpare))
}
