package cluster

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

// HostStatus describes a host of the cluster, as this host knows it.
type HostStatus struct {
	Name    string // empty: not known yet
	ID      string
	Address string
	Role    string // leader, voter, nonvoter; empty: it has not finished joining
	State   HostState
	Session uint64 // ID of its session; 0: it has none
	Renewed uint64 // entry that last renewed the session
	Version string
	Durable bool // its log is on disk
	Vote    VotePreference
	Zone    string
	Fence   string // see Config.Fence
	Secrets string // see Config.Secrets

	Witness   bool // see Config.Witness
	Transient bool // the leader removes it when it is absent
	Relayed   bool // it is outside raft's configuration, and follows a relay
	DiskFull  bool // the disk with its data directory is full
}

// HostState says whether a host seems to be alive.
type HostState string

// The states of a host.
const (
	StateAlive   HostState = "alive"
	StateSuspect HostState = "suspect" // gossip does not find it, but it has a session
	StateFailed  HostState = "failed"  // gossip does not find it, and it has no session
	StateLeft    HostState = "left"    // it has stopped
)

// Hosts lists the hosts of the cluster, ordered by name. Valid after Start.
func (n *Node) Hosts() []HostStatus {
	census, leader, view := n.roster.takeCensus(), n.replica.leader(), n.replica.viewWithHosts()
	all := map[string]HostStatus{}
	for h := range view.Hosts() {
		s := HostStatus{ID: h.ID, Name: h.Name, Address: h.Address, Version: h.Version, Durable: h.Durable, Transient: h.Transient}
		if view.HasRelays() {
			s.Role, s.Relayed = "nonvoter", true
		}
		all[h.ID] = s
	}
	for _, s := range n.roster.book.Configured() {
		h, listed := all[string(s.ID)]
		if !listed {
			h = HostStatus{ID: string(s.ID), Address: string(s.Address)}
		}
		h.Relayed = false
		switch {
		case s.ID == leader.ID:
			h.Role = "leader"
		case s.Suffrage == raft.Voter:
			h.Role = "voter"
		default:
			h.Role = "nonvoter"
		}
		all[h.ID] = h
	}
	var list []HostStatus
	full := n.FullDisks()
	for id, h := range all {
		h.State, h.DiskFull = census.hostState(id), slices.Contains(full, h.Name)
		h.Vote, h.Zone = census.votePreferenceOf(id)
		h.Fence, h.Secrets = census.members[id].Fence, census.members[id].Secrets
		if id == n.id() {
			h.Fence, h.Secrets = n.ownFence(), n.config.Secrets
		}
		h.Vote, h.Witness = cmp.Or(h.Vote, VoteIfNeeded), census.isWitness(id)
		s, _ := census.view.Session(census.sessions[h.Name])
		h.Session, h.Renewed = s.ID, s.Renewed
		list = append(list, h)
	}
	slices.SortFunc(list, func(a, b HostStatus) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return list
}

// DiscoveredHosts lists the other hosts that gossip finds, members or not, as NAME (ADDRESS). Valid
// after Start. If a host waits to join a cluster and finds none, its Join has wrong addresses, they
// cannot be reached, or they use other GossipKeys.
func (n *Node) DiscoveredHosts() []string {
	var list []string
	for _, m := range n.roster.otherHosts() {
		if m.State == gossip.Alive {
			list = append(list, printable(m.Name)+" ("+printable(m.Address)+")")
		}
	}
	slices.Sort(list)
	return list
}
