package cluster

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/gossip"
	"github.com/lockfs/lockfs/lockd/state"
)

// Contact says whether this host hears of a majority of the voters.
type Contact struct {
	Lost    time.Time // since when it does not, at first since the start of the daemon; zero: it does
	Missing []string  // the voters that do not answer, as NAME (ADDRESS); those that failed a moment ago may be missing here
}

// lostAfter is the time without a leader, in multiples of Config.miss, after which the contact counts as lost. An election takes less.
const lostAfter = 2

// Contact returns the present contact. Valid after Start.
func (n *Node) Contact() Contact {
	c := Contact{Lost: n.contactLost()}
	if c.Lost.IsZero() {
		return c
	}
	others := map[string]gossip.Member{}
	for _, m := range n.otherHosts() {
		others[m.ID] = m
	}
	view := n.viewWithHosts()
	for _, s := range n.book.Configured() {
		id := string(s.ID)
		m, found := others[id]
		answers := found && m.State == gossip.Alive && !n.silent.has(id) && !n.isLostLeader(s.ID)
		if id == n.id() || s.Suffrage != raft.Voter || answers {
			continue
		}
		h, _ := view.Host(id)
		address := cmp.Or(h.Address, n.book.AddressOf(id)) // the book may have only the one at which the host joined
		c.Missing = append(c.Missing, printable(cmp.Or(h.Name, m.Name, id))+" ("+printable(address)+")")
	}
	slices.Sort(c.Missing)
	return c
}

// isLostLeader reports whether a host was the last leader that this host heard of. The contact is lost.
func (n *Node) isLostLeader(id raft.ServerID) bool {
	stop := n.leaderStopped.Load()
	return id == n.leader().ID || stop != nil && stop.leader.ID == id && !n.raft.LastContact().After(stop.at)
}

// String returns the missing hosts, for a sentence.
func (c Contact) String() string { return strings.Join(c.Missing, ", ") }

// contactLost returns since when this host has no contact with a majority, or the zero time if it has.
func (n *Node) contactLost() time.Time {
	if n.Identity().Cluster == "" || n.raft.State() == raft.Leader {
		return time.Time{}
	}
	last := n.raft.LastContact()
	if last.IsZero() {
		last = n.startTime
	}
	if time.Since(last) < lostAfter*n.config.miss {
		return time.Time{}
	}
	return last
}

// awaitFirstLeader waits until this host is ready or, after the start, has had the time to find a leader. It reports whether it is ready.
func (n *Node) awaitFirstLeader() bool {
	select {
	case <-n.ready:
	case <-n.stop:
	case <-time.After(time.Until(n.startTime.Add(lostAfter * n.config.miss))):
	}
	return n.IsReady()
}

// IsReady reports whether Ready returns at once.
func (n *Node) IsReady() bool {
	select {
	case <-n.ready:
		return true
	default:
		return false
	}
}

// viewWithHosts returns a view that lists the hosts. After a restart without a majority, the state may lack them while the log has them.
func (n *Node) viewWithHosts() *state.View {
	view := n.view()
	for range view.Hosts() {
		return view
	}
	if n.contactLost().IsZero() {
		return view
	}
	if cached := n.hostsAtLogEnd.Load(); cached != nil {
		return cached
	}
	if end, _, err := n.viewAtLogEnd(); err == nil {
		n.hostsAtLogEnd.Store(end)
		return end
	}
	return view
}

// hostSet is a set of host IDs.
type hostSet struct {
	mu  sync.Mutex
	ids map[string]bool
}

func (s *hostSet) set(id string, is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil {
		s.ids = map[string]bool{}
	}
	s.ids[id] = is
}

func (s *hostSet) has(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ids[id]
}
