package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/replication"
)

// leadership is a time in which this host leads. It begins at a barrier: by then this host has applied all entries of earlier leaders.
type leadership struct {
	term  uint64
	began time.Time
	over  chan struct{} // closed at its end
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
		close(s.current.over)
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
func (n *Node) isLeading() bool {
	l, _ := n.leadership.get()
	return l != nil
}

// awaitLeadership returns the present leadership. If raft has just made this host the leader, it waits until the leadership begins.
func (n *Node) awaitLeadership(ctx context.Context) (*leadership, error) {
	for {
		l, changed := n.leadership.get()
		if l != nil {
			return l, nil
		}
		if n.raft.State() != raft.Leader {
			return nil, replication.ErrNotLeading
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-n.stop:
			return nil, replication.ErrNotLeading
		}
	}
}

// reserveCheckPeriod is how often the reserve is refilled if it shrank.
const reserveCheckPeriod = 10 * time.Second

// watchLeadership is the goroutine that begins and ends leaderships when raft does. It also looks after the reserve on the disk.
func (n *Node) watchLeadership() {
	reserveCheck := time.NewTicker(reserveCheckPeriod)
	defer reserveCheck.Stop()
	var barrier chan error // of the leadership that is about to begin
	for {
		select {
		case leads := <-n.leads:
			barrier = nil
			if !leads {
				signal(n.checkLeader)
				n.stopLeading()
				continue
			}
			b := make(chan error, 1)
			barrier = b
			n.goroutines.Go(func() { b <- n.raft.Await(n.raft.Barrier(0)) })
		case err := <-barrier:
			barrier = nil
			if err == nil { // it fails only when raft steps down
				n.startLeading()
			}
		case <-reserveCheck.C:
			n.data.RefillReserve()
			_ = n.Room() // notes whether the disk is full
		case <-n.stop:
			return
		}
	}
}

// startLeading begins a leadership. From now on the leases of all sessions run, and entries go to this host's raft.
func (n *Node) startLeading() {
	n.hints.SetLeading(!n.config.noHints)
	n.expirer.StartLeading(n.machine.View)
	n.proposer.SetLeading(true)
	l := &leadership{term: n.raft.CurrentTerm(), began: time.Now(), over: make(chan struct{})}
	n.leadership.set(l)
	n.goroutines.Go(func() { n.yieldIfUnreached(l) })
	if n.config.Witness {
		n.goroutines.Go(func() { n.yieldAsWitness(l) })
	}
	n.reportLeader(n.Name())
	n.noteCaughtUp()
	signal(n.reannounce) // to itself
	signal(n.reviewMembers)
}

// stopLeading ends a leadership, or one that was about to begin.
func (n *Node) stopLeading() {
	if n.isLeading() {
		n.reportLeader("")
	}
	n.proposer.SetLeading(false)
	n.leadership.set(nil)
	n.hints.SetLeading(false)
	n.expirer.StopLeading()
}
