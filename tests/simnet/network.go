// Package simnet is a network in memory for tests in simulated time (testing/synctest). It has TCP
// and UDP between machines with one IP address each.
//
// Its TCP fails as the real one does. Data that meets a cut link is sent again with doubling
// pauses, also after Close, so it may arrive seconds late. The connection breaks after ten seconds
// without an acknowledgement. A machine that is off answers nothing, and one that has started again
// resets the connections that it does not know. There is no flow control: a Write never blocks.
package simnet

import (
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Network connects machines. All its methods may be called at any time.
type Network struct {
	mu       sync.Mutex // also guards the processes and their connections
	random   *rand.Rand
	latency  time.Duration
	cuts     map[link]bool
	machines map[string]*Process // by IP address: the last process of each machine that is on
	loss     Loss
}

// link is the way from one IP address to another.
type link struct{ from, to string }

// Loss is called for each Write to a TCP connection, and must not call the Network. It returns for
// how long that connection loses its packets in this direction.
type Loss func(from, to string, data []byte) time.Duration

// New returns a network in which a packet takes between half of the latency and all of it.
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

// Heal ends all cuts, except those that concern one of the given machines.
func (n *Network) Heal(except ...string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	maps.DeleteFunc(n.cuts, func(l link, _ bool) bool { return !slices.Contains(except, l.from) && !slices.Contains(except, l.to) })
}

// SetLoss lets single connections lose packets. nil: none does.
func (n *Network) SetLoss(loss Loss) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.loss = loss
}

// PowerOff ends the process of a machine without a word to the others. The machine answers nothing
// until its next process starts.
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

// delay returns the time that a packet takes. The caller holds mu.
func (n *Network) delay() time.Duration {
	return n.latency/2 + time.Duration(n.random.Int64N(int64(n.latency/2)+1))
}

// reaches reports whether packets from one address arrive at a machine. The caller holds mu.
func (n *Network) reaches(from, to string) bool {
	return n.machines[to] != nil && !n.cuts[link{from, to}]
}
