package cluster

import (
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// A host receives the log from the leader if it is in the Raft configuration, and from a relay
// otherwise. But its own copy of the configuration may be stale or missing: the host may be new,
// its log may have been in memory, or the leader may have removed it while it was down. The host
// therefore trusts the leader's response to its last announcement until its own log has caught up
// with that response. It announces itself again whenever it loses contact.

// placement tracks whether this host receives the log from the leader or from a relay. It also
// knows which hosts to ask first when searching for a relay.
type placement struct {
	*localHost
	replica *replica
	roster  *roster

	admission  atomic.Pointer[clusterpb.AdmitAnswer] // the last response that admitted this host
	savedRoots atomic.Pointer[[]string]              // voter and spare addresses, as saved on disk
}

// notePlacement records the leader's response to this host's admission request. The response says
// whether this host receives the log from the leader or from a relay.
func (p *placement) notePlacement(a *clusterpb.AdmitAnswer) {
	p.admission.Store(a)
	p.wakeups.reviewLink()
	signal(p.wakeups.reviewMembers) // watchMembers calls saveRoots
}

// isAhead reports whether the commit index in the leader's response is beyond this host's applied
// index. If so, the membership information in the response may be newer than this host's Raft
// configuration.
func (p *placement) isAhead(a *clusterpb.AdmitAnswer) bool {
	return a.GetCommitted() > p.replica.raft.AppliedIndex()
}

// isRelayed reports whether this host must follow a relay.
func (p *placement) isRelayed() bool {
	switch a := p.admission.Load(); {
	case a == nil || p.hasLeft.Load():
		return false
	case p.isAhead(a):
		return a.Relayed
	default:
		_, configured := p.roster.configuredServer(raft.ServerID(p.id()))
		return !configured && (a.Relayed || p.replica.view().HasRelays())
	}
}

// roots returns the voters and spares. They are the roots of the relay tree, where a search for a
// relay starts.
func (p *placement) roots() []*clusterpb.Peer {
	if a := p.admission.Load(); a.GetRelayed() && p.isAhead(a) {
		return a.Roots
	}
	var list []*clusterpb.Peer
	for _, s := range p.roster.book.Configured() {
		list = append(list, p.roster.peer(string(s.ID)))
	}
	return list
}

// saveRoots saves the addresses of the voters and spares, which are the roots of the relay tree.
// After a restart, this host may have no other way to find the cluster. The leader does not contact
// hosts outside the Raft configuration, and gossip may not work, for example because the gossip key
// has changed.
func (p *placement) saveRoots() {
	if !p.replica.view().HasRelays() {
		return
	}
	if p.isAhead(p.admission.Load()) && !p.isRelayed() {
		return
	}
	var addresses []string
	for _, root := range p.roots() {
		if root.Host != p.id() && raftadapter.CheckAddress(root.Address) == nil && len(addresses) < maxPeers {
			addresses = append(addresses, root.Address)
		}
	}
	if len(addresses) == 0 || slices.Equal(addresses, *p.savedRoots.Load()) {
		return
	}
	p.savedRoots.Store(&addresses)
	if err := p.data.SaveRoots(addresses); err != nil {
		p.log.Warn("cannot record the addresses of the voters and spares", "err", err)
	}
}
