package cluster

import (
	"github.com/lockfs/lockfs/cluster/internal/hostcall"
	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// Host is everything that a Node needs from this host's lock manager. It is implemented by
// *lockd.Host.
type Host interface {
	// The lock manager is notified of every state change.
	replication.Host
	// It answers the requests of other hosts.
	hostcall.Host

	// RenewLease extends the session's lease. The stamp argument is the timestamp that the Host
	// passed to Node.Renew. The lease is measured from that time.
	RenewLease(session uint64, stamp int64)
	// SetLeader is called with the leader's name, or "" if there is none. It must return quickly.
	SetLeader(name string)
	// SetQuarantined is called when the quarantine starts or ends, because some locks can outlast
	// the lease. It must return quickly.
	SetQuarantined(isQuarantined bool)
	// ReleaseCachedLocks makes the host release its cached locks. It must return quickly.
	ReleaseCachedLocks()
}
