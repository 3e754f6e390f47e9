package simnet

import (
	"context"
	"maps"
	"net"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Process is a simulated process on a machine. It owns listeners and connections.
type Process struct {
	network *Network
	ip      string

	// Guarded by Network.mu.
	isDead    bool
	isShut    bool                 // incoming connection attempts are dropped
	listeners map[string]*Listener // by address
	conns     map[*conn]bool       // connections that are open or still have data to send
}

// Start starts a process on the machine with the given IP address, powering the machine on if
// necessary. The machine's previous process must be dead.
func (n *Network) Start(ip string) *Process {
	n.mu.Lock()
	defer n.mu.Unlock()
	p := &Process{network: n, ip: ip, listeners: map[string]*Listener{}, conns: map[*conn]bool{}}
	if before := n.machines[ip]; before != nil {
		p.conns = before.conns // the kernel keeps sending a dead process's buffered data
	}
	n.machines[ip] = p
	return p
}

// Kill simulates SIGKILL: the process's connections are closed, and it can no longer use the
// network.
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

// ResetConnections resets both ends of all the process's connections, like a firewall that has lost
// its state.
func (p *Process) ResetConnections() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	for c := range p.conns {
		c.abort(syscall.ECONNRESET)
		c.peer.abort(syscall.ECONNRESET)
	}
}

// CountConnections returns how many open connections the process has, in either direction.
func (p *Process) CountConnections() int {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	return len(p.conns)
}

// ForgetConnection silently drops all packets of one of the process's connections, like a firewall
// that has lost that connection's state. The oldest connection has the index 0. An index that is too
// large selects none.
func (p *Process) ForgetConnection(index int) {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	conns := slices.SortedFunc(maps.Keys(p.conns), func(a, b *conn) int { return a.number - b.number })
	if index < len(conns) {
		p.network.forgotten[conns[index]] = true
		p.network.forgotten[conns[index].peer] = true
	}
}

// synPause is the interval at which Dial retries a connection attempt that got no response.
const synPause = time.Second

// Dial opens a TCP connection to address. If there is no response, it retries until ctx is done.
func (p *Process) Dial(ctx context.Context, address string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return nil, err
	}
	for pause := p.network.roundTrip(p.ip, to.Addr().String()); ; pause = synPause {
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

// Shut silently drops all further attempts to connect to the process, as a firewall would.
func (p *Process) Shut() {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	p.isShut = true
}

// connect makes a single connection attempt. It returns nil, nil if there is no response.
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
	if !n.fits(p.ip, ip, n.handshakeSize) {
		return nil, nil
	}

	dialed, accepted := p.newConn(), other.newConn()
	dialed.peer, accepted.peer = accepted, dialed
	l.Conns <- accepted
	return dialed, nil
}

func (p *Process) newConn() *conn {
	p.network.lastConn++
	c := &conn{process: p, changed: sync.NewCond(&p.network.mu), userTimeout: defaultUserTimeout, number: p.network.lastConn}
	p.conns[c] = true
	return c
}

// Listener is a simulated port that accepts TCP connections and receives UDP packets.
type Listener struct {
	Conns chan net.Conn // connections waiting to be accepted

	process *Process
	address netip.AddrPort
	receive func(from net.Addr, packet []byte)
	closed  chan struct{}
}

const backlog = 128

// Listen listens on address. receive, if not nil, is called for each incoming UDP packet and must
// not block.
func (p *Process) Listen(address string, receive func(from net.Addr, packet []byte)) *Listener {
	p.network.mu.Lock()
	defer p.network.mu.Unlock()
	l := &Listener{
		Conns: make(chan net.Conn, backlog), process: p, address: netip.MustParseAddrPort(address), receive: receive, closed: make(chan struct{}),
	}
	p.listeners[address] = l
	return l
}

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

// Close stops listening and closes any connections that have not been accepted yet.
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
	if p.isDead || !n.reaches(p.ip, ip) || n.machines[ip].isDead || !n.fits(p.ip, ip, len(packet)) {
		return
	}
	if to := n.machines[ip].listeners[address]; to != nil && to.receive != nil {
		packet = slices.Clone(packet)
		time.AfterFunc(n.delay(p.ip, ip), func() { to.receive(net.UDPAddrFromAddrPort(l.address), packet) })
	}
}
