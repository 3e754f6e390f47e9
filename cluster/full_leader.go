package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
)

// While the leader's disk is full, no host may make the state grow. A follower with a full disk
// affects only its own programs. So such a leader makes way for a voter that has room.

const (
	// fullCheckPeriod is how often the leader checks its disk.
	fullCheckPeriod = time.Second
	// sessionsPerYield is the least time between two transfers for a full disk, in sessions. Each
	// new leader restarts the session timers, so disks that fill up in turn could otherwise keep
	// the session of a dead host from expiring.
	sessionsPerYield = 3
)

// yieldIfFull transfers the leadership while this host's disk is full and another voter has room.
// It returns when the leadership is over.
func (k *leadershipManager) yieldIfFull(l *leadership) {
	census := k.roster.takeCensus()
	if slices.ContainsFunc(k.roster.voters(), census.hasFullDisk) { // that voter may have just yielded
		k.lastYield.Store(&l.startedAt)
	}
	for wasFull := false; k.sleepWhileLeading(l, fullCheckPeriod); wasFull = k.space.full.Load() {
		_ = k.space.check() // notes whether the disk is full
		// The second check gives gossip the time to tell the next leader.
		if !wasFull || !k.space.full.Load() {
			continue
		}
		if last := k.lastYield.Load(); last != nil && time.Since(*last) < sessionsPerYield*longestTTL(k.replica.view()) {
			continue
		}
		successors := slices.DeleteFunc(k.roster.servingVoters(), k.roster.takeCensus().hasFullDisk)
		if k.yieldTo(successors, "its disk is full") {
			k.lastYield.Store(new(time.Now()))
		}
	}
}

// hasFullDisk reports whether another host is alive and says that its disk is full.
func (c *census) hasFullDisk(id raft.ServerID) bool {
	return c.members[string(id)].DiskFull && c.hostState(string(id)) == StateAlive
}

// longestTTL returns the time to live of the longest session.
func longestTTL(view *state.View) (ttl time.Duration) {
	for s := range view.Sessions() {
		ttl = max(ttl, s.TTL)
	}
	return ttl
}
