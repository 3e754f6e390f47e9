// This file defines the component that works with the records of persistent locks.

package lockd

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// persistentLocksHost is what persistentLocks needs from the Host. All of it is called without the
// mutex, except for unlock.
type persistentLocksHost interface {
	unlock()
	Session() uint64
	LeaseLeft() time.Duration
	Barrier(c *Call) (Result, error)
	Execute(c *Call, cmd *statepb.Command) (Result, error)

	adoptLock(c *Call, l *Lock, orphan *state.PersistentLock, a *Adoption) error
	confirmOnHost(ctx context.Context, host string, l LockRef) error
	Revoke(c *Call, l *LockInfo, reason string) error
	revokeOnHost(c *Call, l *LockInfo, reason string) (held bool, err error)
	announceRevokedOrphan(n notice.Notice, uid uint32)
}

// persistentLocks finds, adopts and revokes persistent locks, holds and keyed locks. It works on
// their records in the replicated state, and leaves the table and the fields of a Lock to the Host.
// Its callers do not hold core.mu.
type persistentLocks struct {
	*core
	host     persistentLocksHost
	proposer *proposer

	deniesKeys atomic.Bool // see Host.DenyKeyedLocks
}

func (ps *persistentLocks) setDeniesKeys(denies bool) { ps.deniesKeys.Store(denies) }

func (ps *persistentLocks) isDenyingKeys() bool { return ps.deniesKeys.Load() }
