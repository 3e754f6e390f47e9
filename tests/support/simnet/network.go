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

	wrongMTUs map[string]bool          // by IP address
	distances map[string]time.Duration // added to the latency, by IP address
	forgotten map[*conn]bool
	lastConn  int

	handshakeSize int // of the largest packet that a new connection needs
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
		wrongMTUs: map[string]bool{}, distances: map[string]time.Duration{}, forgotten: map[*conn]bool{},
	}
}

// Cut drops all packets from one machine to another.
func (n *Network) Cut(from, to string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cuts[link{from, to}] = true
}

// smallPacket is the size of the largest packet that passes a machine's wrong MTU.
const smallPacket = 1400

// SetWrongMTU drops the full packets to and from a machine, and lets the small ones pass.
func (n *Network) SetWrongMTU(ip string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.wrongMTUs[ip] = true
}

// tlsHandshakeSize is about the size of a ClientHello with a post-quantum key share.
const tlsHandshakeSize = 1500

// ImitateTLS makes each new connection need full packets, as a TLS handshake does. A machine with the
// wrong MTU is then left with the connections that it has. Nothing is encrypted.
func (n *Network) ImitateTLS() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.handshakeSize = tlsHandshakeSize
}

// SetDistance adds the given time to each round trip between a machine and the others.
func (n *Network) SetDistance(ip string, roundTrip time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.distances[ip] = roundTrip / 2
}

// Heal undoes Cut, SetWrongMTU and Process.ForgetConnection, except for the given machines.
func (n *Network) Heal(except ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.cuts, func(l link, _ bool) bool { return !slices.Contains(except, l.from) && !slices.Contains(except, l.to) })
	maps.DeleteFunc(n.wrongMTUs, func(ip string, _ bool) bool { return !slices.Contains(except, ip) })
	maps.DeleteFunc(n.forgotten, func(c *conn, _ bool) bool {
		return !slices.Contains(except, c.process.ip) && !slices.Contains(except, c.peer.process.ip)
	})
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
func (n *Network) delay(from, to string) time.Duration {
	return n.distances[from] + n.distances[to] + n.latency/2 + time.Duration(n.random.Int64N(int64(n.latency/2)+1))
}

// roundTrip returns the longest time that a round trip between two machines can take.
func (n *Network) roundTrip(from, to string) time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	return 2 * (n.distances[from] + n.distances[to] + n.latency)
}

// fits reports whether that many bytes pass the MTUs of two machines. The caller must hold mu.
func (n *Network) fits(from, to string, size int) bool {
	return size <= smallPacket || (!n.wrongMTUs[from] && !n.wrongMTUs[to])
}

// reaches reports whether a packet can be delivered: the destination is powered on and the link is
// not cut. The caller must hold mu.
func (n *Network) reaches(from, to string) bool {
	return n.machines[to] != nil && !n.cuts[link{from, to}]
}
