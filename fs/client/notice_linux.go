package client

import (
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
)

// wantsNotice reports whether the next holder should wait for this one to hear of a loss. The end
// of a TTL is known in advance, and a persistent lock is meant to outlast a shutdown.
func wantsNotice(flags ioc.Flags, ttl time.Duration) bool {
	return ttl <= 0 && flags&persistenceFlags == 0
}

// graceOf returns the grace period to declare for a lock that was taken by ioctl, or 0 for none.
func graceOf(flags ioc.Flags, ttl time.Duration) time.Duration {
	if !wantsNotice(flags, ttl) {
		return 0
	}
	return ioc.NoticeGrace
}
