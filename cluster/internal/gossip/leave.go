package gossip

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/serf/serf"
)

// maxPinged is the maximum number of hosts that Leave pings to announce this host's departure.
// Those hosts spread the news to the rest.
const maxPinged = 8

// pingRoundTime is how long Leave waits for the responses to one round of pings before it starts
// the next.
const pingRoundTime = 20 * time.Millisecond

// Leave tells the other hosts that this one is shutting down, so that they do not mark it failed.
// The host keeps receiving their messages until Close. Leave takes a few round trips, or up to two
// seconds if hosts that appear to be alive do not respond.
//
// memberlist piggybacks the announcement on the next gossip message or ping, so Leave keeps pinging
// the other hosts until the announcement has been sent. It pings each host once per round, because
// memberlist transmits a message only a few times, and the fastest host would otherwise get every
// copy.
//
// Leave waits for any join in progress, because a join ends by announcing that this host is alive.
func (g *Gossip) Leave() {
	if g.serf == nil {
		return
	}

	g.joinSlot <- struct{}{}
	defer func() { <-g.joinSlot }()
	// Use serf's member list, because memberlist's own can change while it is being read.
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

// pingEach pings each host once, and waits up to pingRoundTime for the responses. A ping may still
// be running when pingEach returns, so its goroutine is added to the given WaitGroup.
func (g *Gossip) pingEach(hosts []serf.Member, pings *sync.WaitGroup) {
	answered := make(chan struct{}, len(hosts))
	for _, m := range hosts {
		pings.Go(func() {
			if g.ping(m) == nil {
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
