package cluster

import (
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/storage"
)

// diskSpace is how much the state may grow before growth is refused. It asks the file system at most
// every roomPeriod, and counts proposed bytes in between.
type diskSpace struct {
	*localHost

	start       time.Time    // of a clock that does not jump when the time of day is set
	nextCheckAt atomic.Int64 // when, in ns since start
	freeBytes   atomic.Int64 // bytes
	leaderFull  atomic.Bool  // another host leads, and its disk is full
	full        atomic.Bool  // the disk of this host is full
}

const spaceCheckPeriod = 250 * time.Millisecond

// deduct counts the bytes of an entry twice: in the log and in the next snapshot.
func (r *diskSpace) deduct(n int) { r.freeBytes.Add(-2 * int64(n)) }

// CheckSpace returns an error (storage.ErrNoSpace) if commands that make the state grow must be refused,
// because the disk of this host or of the leader is full. Space for the next segment of the log,
// the next snapshot and the reserve stays free, so that renewals, releases and removals continue.
// Room is cheap enough to be called before every such command.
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
		// not before, or another caller would find no room at first
		r.nextCheckAt.Store(now + int64(spaceCheckPeriod))
		if full := left <= 0 || r.data.FullError() != nil; r.full.Swap(full) != full {
			signal(r.wakeups.reviewMembers) // reports it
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

// FullDisks returns the names of the hosts whose disks are full, as far as this host knows. Their
// programs get ENOSPC, and if one of these hosts leads, all programs do.
func (n *Node) FullDisks() []string { return n.roster.fullDisks(n.roster.otherHosts()) }

func (r *roster) fullDisks(others []gossip.Member) []string {
	var names []string
	if r.space.full.Load() {
		names = append(names, r.Name())
	}
	for _, m := range others {
		if m.DiskFull && m.State == gossip.Alive {
			names = append(names, printable(m.Name))
		}
	}
	slices.Sort(names)
	return names
}

// diskReporter logs which disks are full, and tells the other hosts about the one here. The
// goroutine watchMembers uses it.
type diskReporter struct {
	roster *roster
	full   []string // as reported
}

func (r *diskReporter) report(others []gossip.Member) {
	full := r.roster.fullDisks(others)
	if slices.Equal(full, r.full) {
		return
	}
	own := r.roster.Name()
	for _, name := range full {
		switch {
		case slices.Contains(r.full, name):
		case name == own:
			r.roster.log.Warn("the disk of the data directory is full: new files and larger values are refused here, and on all hosts while this one is the leader; "+
				"free some space", "dir", r.roster.config.Dir)
		default:
			r.roster.log.Warn("the disk of another host is full: new files and larger values are refused there, and here if it is the leader", "host", name)
		}
	}
	for _, name := range r.full {
		if !slices.Contains(full, name) {
			r.roster.log.Info("the disk of a host is no longer full", "host", name)
		}
	}
	if slices.Contains(full, own) != slices.Contains(r.full, own) {
		r.roster.updateGossip()
	}
	r.full = full
}
