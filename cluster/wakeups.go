package cluster

import "github.com/hashicorp/raft"

// wakeups are the channels by which any part wakes the goroutine of another one, without knowing
// that part. Each has the capacity 1.
type wakeups struct {
	// for linkToLeaders: there is another leader, or this host may need a relay
	linkChanged   chan raft.Observation
	peersChanged  chan struct{} // for announce: gossip or the list of hosts changed
	reviewMembers chan struct{} // for watchMembers: the members or their sessions changed
	// for watchMembers: a host that follows a relay, or its session, changed
	followersChanged chan struct{}
	// for announce: the leader may not know this host as it is
	reannounce   chan struct{}
	checkLeader  chan struct{} // for watchLeader: the leader may be gone
	sessionEnded chan struct{} // for stayForQuorum
	markSnapshot chan struct{} // for takeSnapshots: an entry after the newest snapshot was committed
	// for watchFormatLevel: a member may run another program, or the level rose
	programsChanged chan struct{}
}

func newWakeups() wakeups {
	newSignal := func() chan struct{} { return make(chan struct{}, 1) }
	return wakeups{
		linkChanged: make(chan raft.Observation, 1), peersChanged: newSignal(),
		reviewMembers: newSignal(), reannounce: newSignal(), checkLeader: newSignal(),
		sessionEnded: newSignal(), programsChanged: newSignal(), followersChanged: newSignal(),
		markSnapshot: newSignal(),
	}
}

// signal sends to a channel of capacity 1, unless it has a value.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// reviewLink makes linkToLeaders check whether this host needs a relay.
func (w *wakeups) reviewLink() {
	select {
	case w.linkChanged <- raft.Observation{}:
	default:
	}
}
