package cluster

import "github.com/hashicorp/raft"

// wakeups holds the channels through which one component of a Node wakes another's goroutine
// without depending on that component. Each has capacity 1.
type wakeups struct {
	// linkChanged wakes the linkToLeaders goroutine, which keeps this host connected to the leader
	// or a relay. It is signaled when the leader changes or this host may need a relay.
	linkChanged   chan raft.Observation
	peersChanged  chan struct{} // for announce: gossip or the list of hosts changed
	reviewMembers chan struct{} // for watchMembers: the members or their sessions changed
	// followersChanged wakes the watchMembers goroutine when the record or session of a relayed
	// host changes. A relayed host is one that receives the log through a relay.
	followersChanged chan struct{}
	// reannounce wakes the goroutine that announces this host to the leader. It is signaled when
	// the leader's record of this host may be out of date.
	reannounce   chan struct{}
	checkLeader  chan struct{} // for watchLeader: the leader may be gone
	linkSilent   chan struct{} // for yieldIfPacketsVanish: a follower's link may be blocked
	sessionEnded chan struct{} // for lingerForQuorum
	markSnapshot chan struct{} // for takeSnapshots: an entry after the newest snapshot was committed
	// programsChanged wakes the watchFormatLevel goroutine. It is signaled when a member's lockfs
	// version may have changed, or when the format level has been raised.
	programsChanged chan struct{}
}

func newWakeups() wakeups {
	newSignal := func() chan struct{} { return make(chan struct{}, 1) }
	return wakeups{
		linkChanged: make(chan raft.Observation, 1), peersChanged: newSignal(),
		reviewMembers: newSignal(), reannounce: newSignal(), checkLeader: newSignal(),
		sessionEnded: newSignal(), programsChanged: newSignal(), followersChanged: newSignal(),
		markSnapshot: newSignal(), linkSilent: newSignal(),
	}
}

// signal does a non-blocking send on a channel of capacity 1.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// reviewLink wakes the linkToLeaders goroutine, which then checks whether this host needs a relay.
func (w *wakeups) reviewLink() {
	select {
	case w.linkChanged <- raft.Observation{}:
	default:
	}
}
