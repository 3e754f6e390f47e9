package cluster

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
)

// diskSpace tracks how much more the state may grow before the disk is considered full. It queries
// the file system at most once per spaceCheckPeriod, and in between subtracts the size of each
// proposed entry.
type diskSpace struct {
	*localHost

	start       time.Time    // origin of the monotonic clock for nextCheckAt
	nextCheckAt atomic.Int64 // time of the next file system query, in ns since start
	freeBytes   atomic.Int64 // estimated space left for growth
	leaderFull  atomic.Bool  // the leader is another host, and its disk is full
	full        atomic.Bool  // this host's disk is full
}

const spaceCheckPeriod = 250 * time.Millisecond

// deduct subtracts an entry of n bytes from the free space. The entry counts twice, because it
// takes space in the log and again in the next snapshot.
func (r *diskSpace) deduct(n int) { r.freeBytes.Add(-2 * int64(n)) }

// CheckSpace returns storage.ErrNoSpace if this host's disk or the leader's is full. Commands that
// grow the state must then be refused. CheckSpace is cheap enough to call before each such command.
//
// A disk counts as full once its free space is just enough for the next log segment, the next
// snapshot and an emergency reserve. That remaining space keeps renewals, releases and removals
// working.
func (n *Node) CheckSpace() error { return n.space.check() }

func (r *diskSpace) check() error {
	if now := int64(time.Since(r.start)); now >= r.nextCheckAt.Load() {
		left, err := r.data.SpaceLeft()
		if err != nil {
			return fmt.Errorf("lockfs: check the free space in %s: %w", r.config.Dir, err)
		}
		if r.config.isDiskFull != nil && r.config.isDiskFull() {
			left = 0
		}
		r.freeBytes.Store(left)
		// Set the next check time only after freeBytes. Otherwise a concurrent first caller would
		// skip the query and see zero free bytes.
		r.nextCheckAt.Store(now + int64(spaceCheckPeriod))
		if full := left <= 0 || r.data.FullError() != nil; r.full.Swap(full) != full {
			// watchMembers logs the change and publishes it by gossip
			signal(r.wakeups.reviewMembers)
		}
	}

	if err := r.data.FullError(); err != nil {
		return fmt.Errorf("lockfs: %w: %w", storage.ErrNoSpace, err)
	}
	if r.leaderFull.Load() {
		return fmt.Errorf("lockfs: %w: on the leader; free some space there", storage.ErrNoSpace)
	}
	if left := r.freeBytes.Load(); left <= 0 {
		return fmt.Errorf("lockfs: %w: %s needs %d MiB more; free some space there", storage.ErrNoSpace, r.config.Dir, (-left>>20)+1)
	}
	return nil
}
