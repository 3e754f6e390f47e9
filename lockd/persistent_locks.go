// This file defines the component that works with the records of persistent locks.

package lockd

import (
	"context"
	"iter"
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
	entries    entrySignal
}

func (ps *persistentLocks) setDeniesKeys(denies bool) { ps.deniesKeys.Store(denies) }

func (ps *persistentLocks) isDenyingKeys() bool { return ps.deniesKeys.Load() }

// noteEntry wakes the callers that wait for a record to change. The host calls it after it has
// handled a log entry or a snapshot.
func (ps *persistentLocks) noteEntry() { ps.entries.fire() }

// watchViews yields the current view, and then a new one whenever the host has handled more log
// entries. It ends when ctx is done or the host stops.
func (ps *persistentLocks) watchViews(ctx context.Context) iter.Seq[*state.View] {
	return func(yield func(*state.View) bool) {
		for {
			nextEntry := ps.entries.next()
			if !yield(ps.View()) || ctx.Err() != nil {
				return
			}
			select {
			case <-nextEntry:
			case <-ctx.Done():
				return
			case <-ps.stopped:
				return
			}
		}
	}
}

// entrySignal lets goroutines wait for the next log entry. It allocates nothing while nobody waits.
// The zero value is ready to use.
type entrySignal struct {
	pending atomic.Pointer[chan struct{}]
}

// next returns a channel that is closed by the next call to fire. Call it before reading the view,
// or an entry in between would be missed.
func (s *entrySignal) next() <-chan struct{} {
	for {
		if ch := s.pending.Load(); ch != nil {
			return *ch
		}
		ch := make(chan struct{})
		if s.pending.CompareAndSwap(nil, &ch) {
			return ch
		}
	}
}

func (s *entrySignal) fire() {
	if ch := s.pending.Swap(nil); ch != nil {
		close(*ch)
	}
}
