package cluster

import (
	"context"

	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/history"
)

// Host is everything that a Node needs from this host's lock manager. It is implemented by
// *lockd.Host.
type Host interface {
	// The lock manager is notified of every state change.
	replication.Host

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

	// The remaining methods serve requests from other hosts.

	// HoldsLock reports whether a process on this host holds the lock l.
	HoldsLock(ctx context.Context, l lockd.LockRef) (bool, error)
	// LocalHolders lists the locks that processes on this host hold on a resource.
	LocalHolders(ctx context.Context, ino uint64) ([]lockd.LockInfo, error)
	// LocalWriter returns this host's PW or EX lock on a resource, or nil.
	LocalWriter(ctx context.Context, q lockd.WriterQuery) (*lockd.LockInfo, error)
	// LocalWriters is like LocalWriter for many files.
	LocalWriters(ctx context.Context, q lockd.WritersQuery) ([]lockd.Writer, error)
	// RevokeLocal revokes a lock held by a process on this host, and reports whether the process
	// held it.
	RevokeLocal(r lockd.Revocation) (held bool)
	// LocalVictims lists the processes that this host would terminate for the locks on a resource.
	LocalVictims(ino uint64) lockd.Victims
	// ReadHistory returns the part of this host's lock history that matches q.
	ReadHistory(q history.Query) (history.Result, error)
}
