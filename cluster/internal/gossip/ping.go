package gossip

import (
	"net"
	"slices"

	"github.com/hashicorp/serf/serf"
)

// AwaitPings pings the hosts with the given IDs, and reports whether count of them respond. A ping is
// one UDP packet, so it needs no connection. AwaitPings blocks for at most probeTimeout.
func (g *Gossip) AwaitPings(count int, ids []string) bool {
	hosts := slices.DeleteFunc(g.serf.Members(), func(m serf.Member) bool { return !slices.Contains(ids, m.Name) })
	results := make(chan error, len(hosts))
	for _, m := range hosts {
		go func() { results <- g.ping(m) }()
	}
	for pending := len(hosts); count > 0 && pending >= count; pending-- {
		if <-results == nil {
			count--
		}
	}
	return count <= 0
}

func (g *Gossip) ping(m serf.Member) error {
	_, err := g.serf.Memberlist().Ping(m.Name, &net.UDPAddr{IP: m.Addr, Port: int(m.Port)})
	return err
}
