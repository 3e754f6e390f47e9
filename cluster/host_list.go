package cluster

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/lockd/state"
)

// HostStatus describes a host of the cluster, as this host knows it.
type HostStatus struct {
	Name    string // empty if not known yet
	ID      string
	Address string
	Role    string // leader, voter or nonvoter; empty if the host is still joining
	State   HostState
	Session uint64 // ID of the host's session, or 0 if it has none
	Renewed uint64 // index of the entry that last renewed the session
	Version string
	Durable bool // the host's log is on disk
	Vote    VotePreference
	Zone    string
	Fence   string // see Config.Fence
	Secrets string // see Config.Secrets

	Witness   bool // see Config.Witness
	Transient bool // the leader removes the host after a long absence
	Relayed   bool // the host is outside the Raft configuration, and follows a relay
	DiskFull  bool // the disk that holds its data directory is full
	DiskSlow  bool // see Node.SlowDisks
}

// HostState says whether a host seems to be alive.
type HostState string

// The states of a host.
const (
	StateAlive   HostState = "alive"
	StateSuspect HostState = "suspect" // unreachable by gossip, but still has a session
	StateFailed  HostState = "failed"  // unreachable by gossip, and has no session
	StateLeft    HostState = "left"    // shut down cleanly
)

// Hosts lists the hosts of the cluster, ordered by name. It must not be called before Start.
func (n *Node) Hosts() []HostStatus {
	census := n.roster.takeCensus()
	leader := n.replica.leader()
	view := n.replica.viewWithHosts()
	all := n.roster.hostsWithRoles(view, leader.ID)

	var list []HostStatus
	full, slow := n.FullDisks(), n.SlowDisks()
	for id, h := range all {
		h.State = census.hostState(id)
		h.DiskFull = slices.Contains(full, h.Name)
		h.DiskSlow = slices.Contains(slow, h.Name)
		h.Vote, h.Zone = census.votePreferenceOf(id)
		h.Fence = census.descriptions[id].Fence
		h.Secrets = census.descriptions[id].Secrets
		if id == n.id() {
			h.Fence = n.ownFence()
			h.Secrets = n.config.Secrets
		}
		h.Vote = cmp.Or(h.Vote, VoteIfNeeded)
		h.Witness = census.isWitness(id)
		s, _ := census.view.Session(census.sessions[h.Name])
		h.Session = s.ID
		h.Renewed = s.Renewed
		list = append(list, h)
	}

	slices.SortFunc(list, func(a, b HostStatus) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.ID, b.ID)) })
	return list
}

// hostsWithRoles merges the hosts in view with those in the Raft configuration, keyed by ID.
func (r *roster) hostsWithRoles(view *state.View, leader raft.ServerID) map[string]HostStatus {
	all := map[string]HostStatus{}
	for h := range view.Hosts() {
		s := HostStatus{ID: h.ID, Name: h.Name, Address: h.Address, Version: h.Version, Durable: h.Durable, Transient: h.Transient}
		if view.HasRelays() {
			s.Role = "nonvoter"
			s.Relayed = true
		}
		all[h.ID] = s
	}

	for _, s := range r.book.Configured() {
		h, listed := all[string(s.ID)]
		if !listed {
			h = HostStatus{ID: string(s.ID), Address: string(s.Address)}
		}
		h.Relayed = false
		switch {
		case s.ID == leader:
			h.Role = "leader"
		case s.Suffrage == raft.Voter:
			h.Role = "voter"
		default:
			h.Role = "nonvoter"
		}
		all[h.ID] = h
	}
	return all
}

// DiscoveredHosts lists the other hosts that gossip has found, whether members or not, as "NAME
// (ADDRESS)". DiscoveredHosts must not be called before Start.
//
// If the list stays empty on a host that is waiting to join, the addresses in Config.Join are wrong
// or unreachable, or the hosts at those addresses use different GossipKeys.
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
