package cluster

import "github.com/hashicorp/raft"

// wakeups holds the channels through which one component of a Node wakes another's goroutine
// without depending on that component. Each has capacity 1.
type wakeups struct {
	// for linkToLeaders: the leader has changed, or this host may need a relay
	linkChanged   chan raft.Observation
	peersChanged  chan struct{} // for announce: gossip or the list of hosts changed
	reviewMembers chan struct{} // for watchMembers: the members or their sessions changed
	// for watchMembers: a relayed host or its session changed
	followersChanged chan struct{}
	// for announce: the leader's record of this host may be out of date
	reannounce   chan struct{}
	checkLeader  chan struct{} // for watchLeader: the leader may be gone
	sessionEnded chan struct{} // for lingerForQuorum
	markSnapshot chan struct{} // for takeSnapshots: an entry after the newest snapshot was committed
	// for watchFormatLevel: a member's version may have changed, or the level was raised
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

// signal does a non-blocking send on a channel of capacity 1.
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
