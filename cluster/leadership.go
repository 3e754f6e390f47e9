package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// leadership is one period during which this host is the leader. The period starts only once this
// host has applied all entries from earlier leaders.
type leadership struct {
	term      uint64
	startedAt time.Time
	done      chan struct{} // closed when the leadership ends
}

// leadershipState records this host's current period as the leader, if any, and lets goroutines
// wait for such a period to start or end.
type leadershipState struct {
	mu      sync.Mutex
	current *leadership   // nil if this host is not the leader
	changed chan struct{} // closed and replaced by every call to set
}

// set records that this host has started leading, or that it has stopped if l is nil. In either
// case, it signals the end of the previous leadership, if there was one.
func (s *leadershipState) set(l *leadership) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != nil {
		close(s.current.done)
	}
	s.current = l
	close(s.changed)
	s.changed = make(chan struct{})
}

func (s *leadershipState) get() (*leadership, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.current, s.changed
}

// isLeading reports whether this host is the leader and has applied all earlier leaders' entries.
func (r *replica) isLeading() bool {
	l, _ := r.leadership.get()
	return l != nil
}

// awaitLeadership returns the record of this host's current leadership, or
// replication.ErrNotLeading if it is not the leader. If this host has just been elected,
// awaitLeadership waits until the entries of earlier leaders are applied.
func (r *replica) awaitLeadership(ctx context.Context) (*leadership, error) {
	for {
		l, changed := r.leadership.get()
		if l != nil {
			return l, nil
		}
		if r.raft.State() != raft.Leader {
			return nil, replication.ErrNotLeading
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-r.stop:
			return nil, replication.ErrNotLeading
		}
	}
}

// leadershipManager starts and stops the leader's duties as this host gains and loses leadership,
// and transfers leadership to other voters.
type leadershipManager struct {
	*localHost
	replica        *replica
	roster         *roster
	space          *diskSpace
	relayState     *relayState
	forwardStreams *streamSet
	isDisputed     func(raft.ServerID) bool // see stateArbiter.isDisputed

	leaderCh chan bool // raft reports here when it gains or loses leadership
	// lastYield is when a leader last stepped down because of a full disk, or nil if unknown.
	lastYield atomic.Pointer[time.Time]
}

// reserveCheckPeriod is how often the host tries to refill its disk reserve. The reserve is space
// that is set aside so that the log keeps working on a full disk.
const reserveCheckPeriod = 10 * time.Second

// watchLeadership is the goroutine that reacts when raft gains or loses leadership. It also
// periodically replenishes the disk space that is set aside for the log in case the disk fills up.
func (k *leadershipManager) watchLeadership() {
	reserveCheck := time.NewTicker(reserveCheckPeriod)
	defer reserveCheck.Stop()

	var barrier chan error       // result of the barrier that precedes a new leadership
	var term uint64              // read before the barrier; if it is still current, so is the barrier
	var stalled <-chan time.Time // nil unless there is a barrier
	for {
		select {
		case leads := <-k.leaderCh:
			barrier = nil
			stalled = nil
			if !leads {
				signal(k.wakeups.checkLeader)
				k.stopLeading()
				continue
			}
			b := make(chan error, 1)
			barrier, term = b, k.replica.raft.CurrentTerm()
			k.goroutines.Go(func() { b <- k.replica.raft.Await(k.replica.raft.Barrier(0)) })
			stalled = time.After(barrierStall)
		case <-stalled:
			stalled = time.After(barrierStall)
			stalledTerm := term
			k.goroutines.Go(func() { k.testFullPackets(stalledTerm) })
		case err := <-barrier:
			barrier = nil
			stalled = nil
			if err == nil { // the barrier fails only if raft steps down
				k.startLeading(term)
			}
		case <-reserveCheck.C:
			k.data.RefillReserve()
			_ = k.space.check() // updates k.space.full
		case <-k.stop:
			return
		}
	}
}

// startLeading starts the leader's duties for the given term. From this point on, this host tracks
// the expiry of all sessions, and submits entries to the local raft.
func (k *leadershipManager) startLeading(term uint64) {
	k.replica.hints.SetLeading(!k.config.noHints)
	k.replica.router.SetLeading(true) // first, or it would refuse the expirer's pending renewals
	k.replica.expirer.StartLeading(k.replica.machine.View)
	l := &leadership{term: term, startedAt: time.Now(), done: make(chan struct{})}
	k.replica.leadership.set(l)

	k.goroutines.Go(func() { k.yieldIfUnreachable(l) })
	k.goroutines.Go(func() { k.yieldIfPacketsVanish(l) })
	if k.config.Witness {
		k.goroutines.Go(func() { k.yieldAsWitness(l) })
	} else {
		k.goroutines.Go(func() { k.yieldIfFull(l) })
	}

	k.relayState.reportLeader(k.Name())
	k.noteCaughtUp()
	signal(k.wakeups.reannounce) // this host announces itself to itself
	signal(k.wakeups.reviewMembers)
}

// stopLeading stops the leader's duties. If this host was elected but is still waiting for its Raft
// barrier, stopLeading keeps those duties from starting.
func (k *leadershipManager) stopLeading() {
	if k.replica.isLeading() {
		k.relayState.reportLeader("")
	}
	k.replica.router.SetLeading(false)
	k.replica.leadership.set(nil)
	k.replica.hints.SetLeading(false)
	k.replica.expirer.StopLeading()
}
