package cluster

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// A host gets the log from the leader if it is in raft's configuration, and else from a relay. Its own copy of the configuration may be old
// or missing: the host is new, its log was in memory, or the leader took it out while it was away. So the leader's last answer to its
// announcement counts, until the host's log has got as far as that answer. A host announces itself again when it has lost the contact.

// notePlacement takes the answer by which the leader has admitted this host.
func (n *Node) notePlacement(a *clusterpb.AdmitAnswer) {
	n.admission.Store(a)
	n.reviewLink()
	signal(n.reviewMembers) // records the roots
}

// isAhead reports whether an answer of the leader is newer than this host's copy of the configuration.
func (n *Node) isAhead(a *clusterpb.AdmitAnswer) bool {
	return a.GetCommitted() > n.raft.AppliedIndex()
}

// isRelayed reports whether this host must follow a relay.
func (n *Node) isRelayed() bool {
	switch a := n.admission.Load(); {
	case a == nil || n.hasLeft.Load():
		return false
	case n.isAhead(a):
		return a.Relayed
	default:
		_, configured := n.configured(raft.ServerID(n.id()))
		return !configured && (a.Relayed || n.view().HasRelays())
	}
}

// mayBeRelayed reports whether a host is a member of the cluster even if it is outside raft's configuration.
func (n *Node) mayBeRelayed(id string) bool {
	view := n.view()
	_, listed := view.Host(id)
	return listed && view.HasRelays()
}

// roots returns the hosts in raft's configuration, at which the search for a relay begins.
func (n *Node) roots() []*clusterpb.Peer {
	if a := n.admission.Load(); a.GetRelayed() && n.isAhead(a) {
		return a.Roots
	}
	var list []*clusterpb.Peer
	for _, s := range n.book.Configured() {
		list = append(list, n.peer(string(s.ID)))
	}
	return list
}

// peer returns a host with its address.
func (n *Node) peer(id string) *clusterpb.Peer {
	p := &clusterpb.Peer{Host: id, Address: n.book.AddressOf(id)}
	if id == n.id() {
		p.Address = n.book.Own
	} else if h, listed := n.view().Host(id); listed && p.Address == "" { // it has just joined
		p.Address = h.Address
	}
	return p
}

// saveRoots records the addresses of the roots for the next start. The leader does not call a host outside the configuration, and gossip may
// not work then, as after a change of its key.
func (n *Node) saveRoots() {
	if !n.view().HasRelays() || n.isAhead(n.admission.Load()) && !n.isRelayed() {
		return
	}
	var addresses []string
	for _, p := range n.roots() {
		if p.Host != n.id() && raftadapter.CheckAddress(p.Address) == nil && len(addresses) < maxPeers {
			addresses = append(addresses, p.Address)
		}
	}
	if len(addresses) == 0 || slices.Equal(addresses, *n.savedRoots.Load()) {
		return
	}
	n.savedRoots.Store(&addresses)
	if err := n.data.SaveRoots(addresses); err != nil {
		n.log.Warn("cannot record the addresses of the voters and spares", "err", err)
	}
}
