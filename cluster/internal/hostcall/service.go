package hostcall

import (
	"context"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/history"
)

// Host is what a Service needs from this host's lock manager.
type Host interface {
	// HoldsLock reports whether a process on this host holds the lock l.
	HoldsLock(ctx context.Context, l lockd.LockRef) (bool, error)
	// LocalHolders lists the locks that processes on this host hold on a resource.
	LocalHolders(ctx context.Context, ino uint64) ([]lockd.LockSummary, error)
	// LocalWriter returns this host's PW or EX lock on a resource, or nil.
	LocalWriter(ctx context.Context, q lockd.WriterQuery) (*lockd.LockSummary, error)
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

// A Service answers the RPCs of other hosts' callers. It implements that part of
// clusterpb.ClusterServer.
type Service struct {
	host        Host
	checkMember func(context.Context) error
}

// NewService returns a Service that answers a request only if checkMember accepts its
// context. Otherwise the caller gets the error of checkMember.
func NewService(host Host, checkMember func(context.Context) error) *Service {
	return &Service{host: host, checkMember: checkMember}
}
