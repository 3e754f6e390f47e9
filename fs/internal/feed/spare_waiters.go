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
	var used quota.Use
	for uid, usage := range f.table.Host.UsageByUser() {
		used.Total += uint64(usage.Waiting)
		if uid == f.key.UID {
			used.ByUser = uint64(usage.Waiting)
		}
	}
	limit := f.waitLimit.LeavingRoom(used)
	ownSpare := int(limit.PerUser) - int(used.ByUser)
	sharedSpare := int(limit.Total-limit.Reserve()) - int(used.Total)
	return max(0, min(ownSpare, sharedSpare))
}
