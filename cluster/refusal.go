package cluster

import (
	"time"
)

// A lastRefusal is the reason why an attempt of this host to announce itself has failed, if an operator
// must do something about it.
type lastRefusal struct {
	text string
	time time.Time
}

// refusalLifetime is how long a refusal counts. As long as its cause lasts, the next attempt renews it.
const refusalLifetime = requestTimeout + 2*maxAnnouncePause

func (n *Node) noteRefusal(text string) { n.refusal.Store(&lastRefusal{text, time.Now()}) }

// Refusal returns why other hosts do not admit this one, and what to do. It is empty if no such
// reason is known. Valid after Start.
func (n *Node) Refusal() string {
	if r := n.refusal.Load(); r != nil && time.Since(r.time) < refusalLifetime {
		return r.text
	}
	return n.JoinError()
}

// JoinError returns what is wrong with a host that answers at an address of Config.Join, or at that
// of a member, and what to do. It is empty if nothing is. A host that grants locks may have one: two
// clusters then grant the same locks. Valid after Start.
func (n *Node) JoinError() string {
	if n.gossip == nil {
		return ""
	}
	return printable(n.gossip.JoinError())
}
