package cluster

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd/state"
)

// All hosts apply the same log, so their states must be identical. A bug or a hardware failure can
// break that, and two hosts might then grant the same lock. The leader therefore compares digests:
//
//	leader: "hash the state at future entry N" ──► each host captures that view, and hashes it
//	                                               in the background
//	leader, one period later: "my digest at N is D" ──► both sides compare
//
// A host that has no digest for that entry is skipped; it may run an older version, or may have
// restarted or installed a snapshot in between. A mismatch is logged but stops no host, because it
// may be the majority that is wrong.

const (
	comparePeriod = time.Minute // the default of Config.comparePeriod
	// periodsPerHash limits the cost of hashing a large state. The interval between two comparisons
	// of the hosts' states is at least this many times the duration of one hash.
	periodsPerHash   = 100
	maxComparedHosts = 64 // per round; the remaining hosts are compared in later rounds
)

// stateComparer compares digests of this host's state with those of other hosts, to detect
// divergence.
type stateComparer struct {
	*localHost
	replica *replica
	roster  *roster

	hasChanged atomic.Bool  // an entry did something other than renew sessions
	hashTime   atomic.Int64 // how long the last digest took, in ns

	mu           sync.Mutex
	digest       *clusterpb.StateDigest // this host's latest digest, or nil
	divergentIDs map[string]bool        // hosts whose latest digest differed from ours
}

// noteChanges records whether the applied entries did anything other than renew sessions. If they
// did not, the cluster is idle, and the hosts' states need not be compared again.
func (c *stateComparer) noteChanges(changes []state.Change) {
	for i := 0; i < len(changes) && !c.hasChanged.Load(); i++ {
		if kind := changes[i].Kind; kind != state.SessionRenewed && kind != state.BatchRenewed {
			c.hasChanged.Store(true)
		}
	}
}

// hash computes the digest of view in the background. It is called by the goroutine that applies
// entries.
func (c *stateComparer) hash(view *state.View) {
	go func() {
		began := time.Now()
		sum := view.Digest()
		c.hashTime.Store(int64(time.Since(began)))
		c.mu.Lock()
		defer c.mu.Unlock()
		c.digest = &clusterpb.StateDigest{Index: view.Index(), Sum: sum[:]}
	}()
}

func (c *stateComparer) lastDigest() *clusterpb.StateDigest {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.digest
}

// compareStates is the goroutine that runs comparison rounds while this host is the leader.
func (c *stateComparer) compareStates() {
	for !c.isStopped() {
		l, changed := c.replica.leadership.get()
		if l != nil {
			c.compareAsLeader(l)
		}
		select {
		case <-changed:
		case <-c.stop:
		}
	}
}

// compareAsLeader compares the leader's state with that of every host, and repeats this whenever
// the state has changed. It runs until this host stops being the leader.
func (c *stateComparer) compareAsLeader(l *leadership) {
	c.hasChanged.Store(true)
	var due []string // the hosts that are still to be compared
	var named uint64 // index to hash in the current round; 0 if no round is in progress
	for before := c.replica.logEnd().index; ; {
		period := max(c.config.comparePeriod, periodsPerHash*time.Duration(c.hashTime.Load()))
		select {
		case <-time.After(period):
		case <-l.done:
			return
		case <-c.stop:
			return
		}

		if own := c.lastDigest(); named != 0 && own.GetIndex() >= named {
			due = c.queryNextHosts(due, &clusterpb.StatusRequest{Digest: own})
		}
		if len(due) == 0 && c.hasChanged.Swap(false) {
			due = slices.DeleteFunc(slices.Sorted(maps.Keys(c.roster.members())), func(id string) bool { return id == c.id() })
		}

		last := c.replica.logEnd().index
		if named = 0; len(due) > 0 {
			// Choose an index far enough ahead that, at the current rate of entries, the hosts have
			// a few seconds to receive the request.
			named = last + 2 + (last-before)/20
			c.replica.machine.CaptureViewAt(named)
			c.queryNextHosts(due, &clusterpb.StatusRequest{HashAt: named})
		}
		before = last
	}
}

// queryNextHosts sends the request to the first maxComparedHosts hosts in the list, and returns the
// rest of the list. The request may carry a hash of the leader's state. If so, that hash is
// compared with the one in each response.
func (c *stateComparer) queryNextHosts(due []string, request *clusterpb.StatusRequest) (rest []string) {
	var calls sync.WaitGroup
	round := min(len(due), maxComparedHosts)
	for _, id := range due[:round] {
		calls.Go(func() {
			if answer, err := c.roster.requestStatus(context.Background(), id, request); err == nil {
				c.compare(id, request.Digest, answer.StateDigest)
			}
		})
	}
	calls.Wait()
	return due[round:]
}

// handleDigestRequest does this host's part of a state comparison, and returns the latest digest
// (hash) of this host's state. The leader's request can ask for two things: to hash the state at a
// future log index, and to compare the latest digest with the leader's.
func (c *stateComparer) handleDigestRequest(leader string, request *clusterpb.StatusRequest) *clusterpb.StateDigest {
	if request.HashAt > c.replica.stateIndex() {
		c.replica.machine.CaptureViewAt(request.HashAt)
	}
	own := c.lastDigest()
	if c.compare(leader, own, request.Digest) {
		c.mu.Lock()
		defer c.mu.Unlock()
		// Forget mismatches that were found under earlier leaders.
		maps.DeleteFunc(c.divergentIDs, func(id string, _ bool) bool { return id != leader })
	}
	return own
}

// compare records whether the given host's digest matches ours, and logs an error if not. It
// returns false if the digests cannot be compared, because one is missing or their indexes differ.
func (c *stateComparer) compare(id string, own, other *clusterpb.StateDigest) bool {
	if own == nil || other == nil || own.Index != other.Index {
		return false
	}
	differs := !bytes.Equal(own.Sum, other.Sum)
	if differs {
		c.log.Error("the state of this host differs from that of another one, so both may grant the same lock; remove the host that differs "+
			"from the others with lockfs leave, rejoin it with lockfs join --reset, and report this bug",
			"host", c.roster.nameOf(raft.ServerID(id)), "entry", own.Index)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.divergentIDs, id)
	if differs {
		c.divergentIDs[id] = true
	}
	return true
}

// differingHosts returns the names of the members whose state was found to differ from this host's.
func (c *stateComparer) differingHosts() (names []string) {
	c.mu.Lock()
	ids := slices.Collect(maps.Keys(c.divergentIDs))
	c.mu.Unlock()
	for _, id := range ids {
		if c.roster.isMember(id) {
			names = append(names, printable(c.roster.nameOf(raft.ServerID(id))))
		}
	}
	slices.Sort(names)
	return names
}
