// Package simnet is an in-memory network for tests that run in simulated time (testing/synctest).
// It provides TCP and UDP between machines that have one IP address each.
//
// Its TCP fails the way real TCP does. Data sent over a broken link is retransmitted with
// exponential backoff, even after Close, so it may arrive seconds late. A connection times out
// after ten seconds without an acknowledgement. A machine that is powered off does not respond, and
// one that has rebooted resets connections that it does not recognize. There is no flow control, so
// Write never blocks.
package simnet

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Network is a simulated network of machines. It is safe for concurrent use.
type Network struct {
	mu       sync.Mutex // also guards the processes and their connections
	random   *rand.Rand
	latency  time.Duration
	cuts     map[link]bool
	machines map[string]*Process // latest process of each running machine, by IP address
	loss     Loss
}

// link is one direction of the path between two IP addresses.
type link struct{ from, to string }

// Loss is a hook that injects packet loss. It is called for each Write to a TCP connection, and
// returns how long the connection should drop packets in that direction. It must not call methods
// of the Network.
type Loss func(from, to string, data []byte) time.Duration

// New returns a network that delays each packet by a random time between latency/2 and latency.
func New(seed uint64, latency time.Duration) *Network {
	return &Network{
		random: rand.New(rand.NewPCG(seed, 1)), latency: latency, cuts: map[link]bool{}, machines: map[string]*Process{},
	}
}

// Cut drops all packets from one machine to another.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[link{from, to}] = true
}

// Heal restores all links broken by Cut, except those to or from the given machines.
func (n *Network) Heal(except ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.cuts, func(l link, _ bool) bool { return !slices.Contains(except, l.from) && !slices.Contains(except, l.to) })
}

// SetLoss installs a hook that makes individual connections lose packets. A nil hook disables
// packet loss.
func (n *Network) SetLoss(loss Loss) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = loss
}

// PowerOff simulates a power failure: the machine's process dies without notifying its peers. The
// machine does not respond until Start is called for it again.
func (n *Network) PowerOff(ip string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if p := n.machines[ip]; p != nil {
		for c := range p.conns {
			c.abort(syscall.ECONNABORTED)
		}
		p.isDead = true
		delete(n.machines, ip)
	}
}

// delay returns a random latency for one packet. The caller must hold mu.
func (n *Network) delay() time.Duration {
	return n.latency/2 + time.Duration(n.random.Int64N(int64(n.latency/2)+1))
}

// reaches reports whether a packet can be delivered: the destination is powered on and the link is
// not cut. The caller must hold mu.
func (n *Network) reaches(from, to string) bool {
	return n.machines[to] != nil && !n.cuts[link{from, to}]
}
