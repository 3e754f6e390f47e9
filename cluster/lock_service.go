package cluster

import (
	"context"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/history"
)

// lockServiceHost is what a lockService needs from this host's lock manager.
type lockServiceHost interface {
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

// A lockService answers the RPCs of other hosts' callers. It implements that part of
// clusterpb.ClusterServer.
type lockService struct {
	host        lockServiceHost
	checkMember func(context.Context) error
}

// newLockService returns a lockService that answers a request only if checkMember accepts its
// context. Otherwise the caller gets the error of checkMember.
func newLockService(host lockServiceHost, checkMember func(context.Context) error) *lockService {
	return &lockService{host: host, checkMember: checkMember}
}
