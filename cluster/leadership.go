package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// leadership is a time in which this host leads. It begins at a barrier: by then this host has
// applied all entries of earlier leaders.
type leadership struct {
	term      uint64
	startedAt time.Time
	done      chan struct{} // closed at its end
}

// leadershipState is the present leadership of this host, if it leads.
type leadershipState struct {
	mu      sync.Mutex
	current *leadership   // nil: this host does not lead
	changed chan struct{} // closed and replaced when current has changed, or will not be set
}

// set begins a leadership, or with nil ends it.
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

// isLeading reports whether this host leads.
func (r *replica) isLeading() bool {
	l, _ := r.leadership.get()
	return l != nil
}

// awaitLeadership returns the present leadership. If raft has just made this host the leader, it
// waits until the leadership begins.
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

// leadershipManager begins and ends the leaderships of this host, and transfers them to other
// voters.
type leadershipManager struct {
	*localHost
	replica        *replica
	roster         *roster
	space          *diskSpace
	relayState     *relayState
	forwardStreams *streamSet

	leaderCh  chan bool                 // from raft: whether this host leads
	lastYield atomic.Pointer[time.Time] // of a leader with a full disk; nil: none is known
}

// reserveCheckPeriod is how often the reserve is refilled if it shrank.
const reserveCheckPeriod = 10 * time.Second

// watchLeadership is the goroutine that begins and ends leaderships when raft does. It also looks
// after the reserve on the disk.
func (k *leadershipManager) watchLeadership() {
	reserveCheck := time.NewTicker(reserveCheckPeriod)
	defer reserveCheck.Stop()
	var barrier chan error // of the leadership that is about to begin
	var term uint64        // from before the barrier: while it lasts, the barrier is of this term
	for {
		select {
		case leads := <-k.leaderCh:
			barrier = nil
			if !leads {
				signal(k.wakeups.checkLeader)
				k.stopLeading()
				continue
			}
			b := make(chan error, 1)
			barrier, term = b, k.replica.raft.CurrentTerm()
			k.goroutines.Go(func() { b <- k.replica.raft.Await(k.replica.raft.Barrier(0)) })
		case err := <-barrier:
			barrier = nil
			if err == nil { // it fails only when raft steps down
				k.startLeading(term)
			}
		case <-reserveCheck.C:
			k.data.RefillReserve()
			_ = k.space.check() // notes whether the disk is full
		case <-k.stop:
			return
		}
	}
}

// startLeading begins a leadership. From now on the leases of all sessions run, and entries go to
// this host's raft.
func (k *leadershipManager) startLeading(term uint64) {
	k.replica.hints.SetLeading(!k.config.noHints)
	k.replica.expirer.StartLeading(k.replica.machine.View)
	k.replica.router.SetLeading(true)
	l := &leadership{term: term, startedAt: time.Now(), done: make(chan struct{})}
	k.replica.leadership.set(l)
	k.goroutines.Go(func() { k.yieldIfUnreachable(l) })
	if k.config.Witness {
		k.goroutines.Go(func() { k.yieldAsWitness(l) })
	} else {
		k.goroutines.Go(func() { k.yieldIfFull(l) })
	}
	k.relayState.reportLeader(k.Name())
	k.noteCaughtUp()
	signal(k.wakeups.reannounce) // to itself
	signal(k.wakeups.reviewMembers)
}

// stopLeading ends a leadership, or one that was about to begin.
func (k *leadershipManager) stopLeading() {
	if k.replica.isLeading() {
		k.relayState.reportLeader("")
	}
	k.replica.router.SetLeading(false)
	k.replica.leadership.set(nil)
	k.replica.hints.SetLeading(false)
	k.replica.expirer.StopLeading()
}
