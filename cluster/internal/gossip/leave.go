package gossip

import (
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/serf/serf"
)

// maxPinged is how many other hosts are pinged while this host leaves. They tell the rest.
const maxPinged = 8

// pingRoundTime is how long a host that does not answer delays the next round of pings.
const pingRoundTime = 20 * time.Millisecond

// Leave tells the other hosts that this one stops, so that they do not take it for failed. It still
// receives their messages until Close. It takes some round trips, and up to two seconds if the
// hosts that seem to be alive do not answer.
//
// Memberlist sends the message with the next gossip or the next ping, whichever comes first. So
// Leave pings the others until it is done. It pings them in rounds: memberlist sends a message only
// a few times, and the host that answers fastest would get all copies.
//
// Leave waits for a join that is under way, because the join ends with the message that this host
// is alive.
func (g *Gossip) Leave() {
	if g.serf == nil {
		return
	}
	g.joinSlot <- struct{}{}
	defer func() { <-g.joinSlot }()
	// not memberlist's own list, which changes while it is read
	others := slices.DeleteFunc(g.serf.Members(), func(m serf.Member) bool {
		return m.Status != serf.StatusAlive || m.Name == g.self.Load().ID
	})
	if len(others) == 0 {
		return
	}
	left := make(chan struct{})
	var pings sync.WaitGroup
	pings.Go(func() {
		for !isClosed(left) {
			g.pingEach(others[:min(len(others), maxPinged)], &pings)
		}
	})
	if err := g.serf.Leave(); err != nil {
		g.log.Debug("gossip", "err", err)
	}
	close(left)
	pings.Wait()
}

// pingEach pings each host once, and waits up to pingRoundTime for the answers. The pings are added
// to a group, since they may take longer.
func (g *Gossip) pingEach(hosts []serf.Member, pings *sync.WaitGroup) {
	answered := make(chan struct{}, len(hosts))
	for _, m := range hosts {
		pings.Go(func() {
			if _, err := g.serf.Memberlist().Ping(m.Name, &net.UDPAddr{IP: m.Addr, Port: int(m.Port)}); err == nil {
				answered <- struct{}{}
			}
		})
	}
	timeout := time.After(pingRoundTime)
	for range hosts {
		select {
		case <-answered:
		case <-timeout:
			return
		}
	}
}

func isClosed(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}
