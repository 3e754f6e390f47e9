package simnet

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Process has the sockets of one program on a machine.
type Process struct {
	network *Network
	ip      string

	// Guarded by Network.mu.
	isDead    bool
	isShut    bool                 // connections from others get no answer
	listeners map[string]*Listener // by address
	conns     map[*conn]bool       // that are open, or have data to send
}

// Start starts a process on the machine with an address, and the machine if it is off. The process
// before must have ended.
func (n *Network) Start(ip string) *Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := &Process{network: n, ip: ip, listeners: map[string]*Listener{}, conns: map[*conn]bool{}}
	if before := n.machines[ip]; before != nil {
		p.conns = before.conns // the kernel goes on sending
	}
	n.machines[ip] = p
	return p
}

// Kill closes all sockets, as SIGKILL does. The process can reach nothing from then on.
func (p *Process) Kill() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	if !p.isDead {
		p.isDead = true
		for c := range p.conns {
			c.close()
		}
	}
}

// ResetConnections breaks all connections, as a firewall does that has lost its state.
func (p *Process) ResetConnections() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	for c := range p.conns {
		c.abort(syscall.ECONNRESET)
		c.peer.abort(syscall.ECONNRESET)
	}
}

// synPause is the time between two attempts to connect.
const synPause = time.Second

// Dial makes a TCP connection.
func (p *Process) Dial(ctx context.Context, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	for pause := 2 * p.network.latency; ; pause = synPause {
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
		if c, err := p.connect(to); c != nil || err != nil {
			return c, err
		}
	}
}

// Shut drops all further attempts to connect to the process, as a firewall does.
func (p *Process) Shut() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.isShut = true
}

// connect is one attempt of Dial. It returns two nils if there is no answer.
func (p *Process) connect(to netip.AddrPort) (net.Conn, error) {
	n, ip := p.network, to.Addr().String()
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.isDead || !n.reaches(p.ip, ip) || !n.reaches(ip, p.ip) {
		return nil, nil
	}
	other := n.machines[ip]
	if other.isShut {
		return nil, nil
	}
	l := other.listeners[to.String()]
	if l == nil || other.isDead || len(l.Conns) == cap(l.Conns) {
		return nil, syscall.ECONNREFUSED
	}
	dialed, accepted := p.newConn(), other.newConn()
	dialed.peer, accepted.peer = accepted, dialed
	l.Conns <- accepted
	return dialed, nil
}

func (p *Process) newConn() *conn {
	c := &conn{process: p, changed: sync.NewCond(&p.network.mu)}
	p.conns[c] = true
	return c
}

// Listener is a port for TCP and UDP.
type Listener struct {
	Conns chan net.Conn // what Accept returns

	process *Process
	address netip.AddrPort
	receive func(from net.Addr, packet []byte)
	closed  chan struct{}
}

const backlog = 128

// Listen opens a port. receive gets its UDP packets and must not block; it may be nil.
func (p *Process) Listen(address string, receive func(from net.Addr, packet []byte)) *Listener {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	l := &Listener{
		Conns: make(chan net.Conn, backlog), process: p, address: netip.MustParseAddrPort(address), receive: receive, closed: make(chan struct{}),
	}
	p.listeners[address] = l
	return l
}

// Addr returns the address of the port.
func (l *Listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.address) }

// Accept waits for a connection.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.Conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close closes the port, and the connections that were not accepted.
func (l *Listener) Close() error {
	p := l.process
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	if p.listeners[l.address.String()] != l {
		return net.ErrClosed
	}
	delete(p.listeners, l.address.String())
	close(l.closed)
	for {
		select {
		case c := <-l.Conns:
			c.(*conn).close()
		default:
			return nil
		}
	}
}

// Send sends a UDP packet from this port.
func (l *Listener) Send(address string, packet []byte) {
	p, n := l.process, l.process.network
	ip, _, _ := net.SplitHostPort(address)
	n.mu.Lock()
	defer n.mu.Unlock()
	if p.isDead || !n.reaches(p.ip, ip) || n.machines[ip].isDead {
		return
	}
	if to := n.machines[ip].listeners[address]; to != nil && to.receive != nil {
		packet = slices.Clone(packet)
		time.AfterFunc(n.delay(), func() { to.receive(net.UDPAddrFromAddrPort(l.address), packet) })
	}
}
