package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
)

// While the leader's disk is full, no host may grow the state, whereas a follower's full disk
// affects only its own programs. A leader with a full disk therefore transfers leadership to a
// voter with free space.

const (
	// fullCheckPeriod is how often the leader checks its disk.
	fullCheckPeriod = time.Second
	// sessionsPerYield limits how often a full disk may cause a leadership transfer: at most once
	// in this many session TTLs. Each new leader restarts the session timers, so frequent transfers
	// could keep a dead host's session from ever expiring.
	sessionsPerYield = 3
)

// yieldIfFull transfers leadership whenever this host's disk is full and another voter has free
// space. It runs until this host stops being the leader.
func (k *leadershipManager) yieldIfFull(l *leadership) {
	census := k.roster.takeCensus()
	if slices.ContainsFunc(k.roster.voters(), census.hasFullDisk) { // that voter may have just yielded
		k.lastYield.Store(&l.startedAt)
	}
	for wasFull := false; k.sleepWhileLeading(l, fullCheckPeriod); wasFull = k.space.full.Load() {
		_ = k.space.check() // updates k.space.full
		// Act only on the second consecutive check, so that gossip has time to tell the next leader
		// about the full disk.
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

// hasFullDisk reports whether another host is alive and has announced that its disk is full.
func (c *census) hasFullDisk(id raft.ServerID) bool {
	return c.descriptions[string(id)].DiskFull && c.hostState(string(id)) == StateAlive
}

// longestTTL returns the longest TTL of any session.
func longestTTL(view *state.View) (ttl time.Duration) {
	for s := range view.Sessions() {
		ttl = max(ttl, s.TTL)
	}
	return ttl
}
