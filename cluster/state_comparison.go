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

// All hosts apply the same log, so their states must be equal. A fault of the program or of a
// machine can break that, and the hosts may then grant the same lock. So the leader compares:
//
//	leader: "hash the state at entry N", which is still to come ──► each host keeps that view,
//	                                                                and hashes it in the background
//	leader, a period later: "my digest at N is D" ────────────────► both sides compare
//
// A host without a digest of that entry is not compared. It may have an older version, or may have
// started or read a snapshot in between. No host stops at a difference, since the majority may be
// the side with the fault.

const (
	comparePeriod = time.Minute // the default of Config.comparePeriod
	// The period is at least so many times as long as hashing takes, which grows with the tree.
	periodsPerHash   = 100
	maxComparedHosts = 64 // in one round; the others follow in the next ones
)

// stateComparer compares the state of this host with those of others.
type stateComparer struct {
	*localHost
	replica *replica
	roster  *roster

	hasChanged atomic.Bool  // an entry did more than to renew sessions
	hashTime   atomic.Int64 // of the last digest

	mu           sync.Mutex
	digest       *clusterpb.StateDigest // the last one of this host, or nil
	divergentIDs map[string]bool        // IDs of the hosts whose last digest was another one
}

// noteChanges is called with the changes of all entries.
func (c *stateComparer) noteChanges(changes []state.Change) {
	for i := 0; i < len(changes) && !c.hasChanged.Load(); i++ {
		if kind := changes[i].Kind; kind != state.SessionRenewed && kind != state.BatchRenewed {
			c.hasChanged.Store(true)
		}
	}
}

// hash hashes a view in the background. The goroutine that applies entries calls it.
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

// compareStates is the goroutine that makes the rounds while this host leads.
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

// compareAsLeader compares with all hosts, and again after each change, until the leadership ends.
func (c *stateComparer) compareAsLeader(l *leadership) {
	c.hasChanged.Store(true)
	var due []string // the hosts that are still to be compared
	var named uint64 // the entry of the present round; 0: there is no round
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
			named = last + 2 + (last-before)/20 // at the present rate the hosts have some seconds to learn of it
			c.replica.machine.CaptureViewAt(named)
			c.queryNextHosts(due, &clusterpb.StatusRequest{HashAt: named})
		}
		before = last
	}
}

// queryNextHosts sends a request to the hosts of the present round, and returns the other hosts.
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

// handleDigestRequest does what the leader asks in a request for the status, and returns this host's digest.
func (c *stateComparer) handleDigestRequest(leader string, request *clusterpb.StatusRequest) *clusterpb.StateDigest {
	if request.HashAt > c.replica.stateIndex() {
		c.replica.machine.CaptureViewAt(request.HashAt)
	}
	own := c.lastDigest()
	if c.compare(leader, own, request.Digest) {
		c.mu.Lock()
		defer c.mu.Unlock()
		maps.DeleteFunc(c.divergentIDs, func(id string, _ bool) bool { return id != leader }) // from earlier leaderships
	}
	return own
}

// compare records whether another host has the same state, and reports whether it can tell.
func (c *stateComparer) compare(id string, own, other *clusterpb.StateDigest) bool {
	if own == nil || other == nil || own.Index != other.Index {
		return false
	}
	differs := !bytes.Equal(own.Sum, other.Sum)
	if differs {
		c.log.Error("the state of this host differs from that of another one, so both may grant the same lock; remove the host that differs "+
			"from the others with lockfs leave, let it join again with --reset, and report this bug",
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

// differingHosts returns the names of the members whose state was found to differ from this one.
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
