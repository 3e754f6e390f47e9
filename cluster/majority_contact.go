package cluster

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

// Contact says whether this host hears of a majority of the voters.
type Contact struct {
	// since when it does not, at first since the start of the daemon; zero: it does
	LostAt time.Time
	// the voters that do not answer, as NAME (ADDRESS); those that failed a moment ago may be
	// missing here
	Missing []string
}

// lostContactFactor is the time without a leader, in multiples of Config.leaderTimeout, after which
// the contact counts as lost. An election takes less.
const lostContactFactor = 2

// Contact returns the present contact. Valid after Start.
func (n *Node) Contact() Contact {
	c := Contact{LostAt: n.replica.contactLostAt()}
	if c.LostAt.IsZero() {
		return c
	}
	others := map[string]gossip.Member{}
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
		// The book may have only the address at which the host joined.
		address := cmp.Or(h.Address, n.roster.book.AddressOf(id))
		c.Missing = append(c.Missing, printable(cmp.Or(h.Name, m.Name, id))+" ("+printable(address)+")")
	}
	slices.Sort(c.Missing)
	return c
}

// String returns the missing hosts, for a sentence.
func (c Contact) String() string { return strings.Join(c.Missing, ", ") }

// contactLostAt returns since when this host has no contact with a majority, or the zero time if it
// has.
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

// LacksQuorum reports whether so few voters seem to be alive that nothing can be decided.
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

// FailureTolerance returns how many more voters may fail before the others are no majority. Valid
// after Start.
func (n *Node) FailureTolerance() int {
	if !n.replica.contactLostAt().IsZero() {
		return 0
	}
	census, voters, alive := n.roster.takeCensus(), n.roster.voters(), 0
	for _, id := range voters {
		if census.hostState(string(id)) == StateAlive {
			alive++
		}
	}
	return max(alive-(len(voters)/2+1), 0)
}
