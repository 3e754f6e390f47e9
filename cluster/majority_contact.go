package cluster

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

// Contact describes whether this host is in contact with a majority of the voters.
type Contact struct {
	// LostAt is when this host last had contact with a majority, or the daemon's start time if it
	// never had any. It is zero while the host is in contact.
	LostAt time.Time
	// Missing lists the unresponsive voters as "NAME (ADDRESS)". It may not yet include voters that
	// failed a moment ago.
	Missing []string
}

// lostContactFactor, multiplied by Config.leaderTimeout, is how long a host can be without a leader
// before it assumes that the majority is unreachable. The resulting time is longer than an election
// takes.
const lostContactFactor = 2

// Contact reports whether this host is in contact with a majority, and if not, which voters are
// missing. It must not be called before Start.
func (n *Node) Contact() Contact {
	c := Contact{LostAt: n.replica.contactLostAt()}
	if c.LostAt.IsZero() {
		return c
	}

	others := map[string]gossip.HostDescription{}
	for _, m := range n.roster.otherHosts() {
		others[m.ID] = m
	}

	view := n.replica.viewWithHosts()
	for _, s := range n.roster.book.Configured() {
		id := string(s.ID)
		m, found := others[id]
		answers := found && m.State == gossip.Alive && !n.elector.unresponsive.has(id)
		if id == n.id() || s.Suffrage != raft.Voter || answers {
			continue
		}

		h, _ := view.Host(id)
		// Prefer the host list: the address book may know only the address at which the host
		// joined.
		address := cmp.Or(h.Address, n.roster.book.AddressOf(id))
		c.Missing = append(c.Missing, printable(cmp.Or(h.Name, m.Name, id))+" ("+printable(address)+")")
	}
	slices.Sort(c.Missing)
	return c
}

// String returns the missing voters as a comma-separated list.
func (c Contact) String() string { return strings.Join(c.Missing, ", ") }

// contactLostAt returns when this host last had contact with a majority, or the zero time if it
// still has contact.
func (r *replica) contactLostAt() time.Time {
	if r.Identity().Cluster == "" || r.raft.State() == raft.Leader {
		return time.Time{}
	}
	last := r.raft.LastLeaderContact()
	if last.IsZero() {
		last = r.startTime
	}
	if time.Since(last) < lostContactFactor*r.config.leaderTimeout {
		return time.Time{}
	}
	return last
}

// LacksQuorum reports whether gossip shows too few live voters to commit anything. Without gossip,
// it returns false.
func (n *Node) LacksQuorum() bool {
	alive := map[string]bool{n.id(): true}
	for _, m := range n.roster.otherHosts() {
		alive[m.ID] = m.State == gossip.Alive
	}
	voters, living := 0, 0
	for _, s := range n.roster.book.Configured() {
		if s.Suffrage == raft.Voter {
			voters++
			if alive[string(s.ID)] {
				living++
			}
		}
	}
	return n.roster.gossip != nil && living <= voters/2
}

// FailureTolerance returns how many more voters can fail without the cluster losing its quorum. It
// must not be called before Start.
func (n *Node) FailureTolerance() int {
	if !n.replica.contactLostAt().IsZero() {
		return 0
	}
	census := n.roster.takeCensus()
	voters := n.roster.voters()
	alive := 0
	for _, id := range voters {
		if census.hostState(string(id)) == StateAlive {
			alive++
		}
	}
	return max(alive-(len(voters)/2+1), 0)
}
