package cluster

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/cluster/gossip"
	"github.com/lockfs/lockfs/cluster/storage"
)

// diskRoom is how much the state may grow before growth is refused. It asks the file system at most every roomPeriod, and counts proposed
// bytes in between.
type diskRoom struct {
	start      time.Time    // of a clock that does not jump when the time of day is set
	askAgain   atomic.Int64 // when, in ns since start
	left       atomic.Int64 // bytes
	leaderFull atomic.Bool  // another host leads, and its disk is full
	full       atomic.Bool  // the disk of this host is full
}

const roomPeriod = 250 * time.Millisecond

// spend counts the bytes of an entry twice: in the log and in the next snapshot.
func (r *diskRoom) spend(n int) { r.left.Add(-2 * int64(n)) }

// Room returns an error (storage.ErrNoSpace) if commands that make the state grow must be refused, because the disk of this host or of the
// leader is full. Space for the next segment of the log, the next snapshot and the reserve stays free, so that renewals, releases and
// removals continue. Room is cheap enough to be called before every such command.
func (n *Node) Room() error {
	if now := int64(time.Since(n.room.start)); now >= n.room.askAgain.Load() {
		left, err := n.data.SpaceLeft()
		if err != nil {
			return fmt.Errorf("lockfs: ask for the room left in %s: %w", n.config.Dir, err)
		}
		n.room.left.Store(left)
		n.room.askAgain.Store(now + int64(roomPeriod)) // not before, or another caller would find no room at first
		if full := left <= 0 || n.data.FullError() != nil; n.room.full.Swap(full) != full {
			signal(n.reviewMembers) // reports it
		}
	}
	if err := n.data.FullError(); err != nil {
		return fmt.Errorf("lockfs: %w: %w", storage.ErrNoSpace, err)
	}
	if n.room.leaderFull.Load() {
		return fmt.Errorf("lockfs: %w: that of the host that leads; free some room there", storage.ErrNoSpace)
	}
	if left := n.room.left.Load(); left <= 0 {
		return fmt.Errorf("lockfs: %w: %s needs %d MiB more; free some room there", storage.ErrNoSpace, n.config.Dir, (-left>>20)+1)
	}
	return nil
}

// FullDisks returns the names of the hosts whose disks are full, as far as this host knows. Their programs get ENOSPC, and if one of these
// hosts leads, all programs do.
func (n *Node) FullDisks() []string { return n.fullDisks(n.otherHosts()) }

func (n *Node) fullDisks(others []gossip.Member) []string {
	var names []string
	if n.room.full.Load() {
		names = append(names, n.Name())
	}
	for _, m := range others {
		if m.DiskFull && m.State == gossip.Alive {
			names = append(names, printable(m.Name))
		}
	}
	slices.Sort(names)
	return names
}

// diskReporter logs which disks are full, and tells the other hosts about the one here. The goroutine watchMembers uses it.
type diskReporter struct {
	node *Node
	full []string // as reported
}

func (r *diskReporter) report(others []gossip.Member) {
	full := r.node.fullDisks(others)
	if slices.Equal(full, r.full) {
		return
	}
	own := r.node.Name()
	for _, name := range full {
		switch {
		case slices.Contains(r.full, name):
		case name == own:
			r.node.log.Warn("the disk of the data directory is full: new files and larger values are refused here, and on all hosts if this one leads; "+
				"free some room", "dir", r.node.config.Dir)
		default:
			r.node.log.Warn("the disk of another host is full: new files and larger values are refused there, and here if it leads", "host", name)
		}
	}
	for _, name := range r.full {
		if !slices.Contains(full, name) {
			r.node.log.Info("the disk of a host is no longer full", "host", name)
		}
	}
	if slices.Contains(full, own) != slices.Contains(r.full, own) {
		r.node.updateGossip()
	}
	r.full = full
}
