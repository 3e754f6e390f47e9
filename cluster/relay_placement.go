package cluster

import (
	"slices"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// A host gets the log from the leader if it is in raft's configuration, and otherwise from a relay.
// But the host's own copy of the configuration may be old or missing: the host is new, its log was
// in memory, or the leader took it out while it was away. So the host goes by the leader's last
// answer to its announcement, until its own log has reached the index of that answer. A host
// announces itself again when it has lost the contact.

// placement knows whether this host gets the log from the leader or from a relay, and where the
// search for a relay begins.
type placement struct {
	*localHost
	replica *replica
	roster  *roster

	admission  atomic.Pointer[clusterpb.AdmitAnswer] // the last answer that admitted this host
	savedRoots atomic.Pointer[[]string]              // addresses, as on disk
}

// notePlacement takes the answer by which the leader has admitted this host.
func (p *placement) notePlacement(a *clusterpb.AdmitAnswer) {
	p.admission.Store(a)
	p.wakeups.reviewLink()
	signal(p.wakeups.reviewMembers) // records the roots
}

// isAhead reports whether an answer of the leader is newer than this host's copy of the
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

// roots returns the hosts in raft's configuration, at which the search for a relay begins.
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

// saveRoots records the addresses of the roots for the next start. The leader does not call a host
// outside the configuration, and gossip may not work then, as after a change of its key.
func (p *placement) saveRoots() {
	if !p.replica.view().HasRelays() || p.isAhead(p.admission.Load()) && !p.isRelayed() {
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
