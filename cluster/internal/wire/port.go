package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/ratelog"
)

// Config is the configuration of a Port. Listener and Self are required. The functions are called
// for each connection, so they must return quickly.
type Config struct {
	Listener net.Listener // a TCP listener; the Port closes it
	// Advertise is the address that other hosts use. The default is the address of Listener.
	Advertise net.Addr
	// TLS returns the current TLS configuration for connections in both directions. It must contain
	// this host's certificate, and the cluster's CA in RootCAs. The Port enforces mutual TLS and
	// version 1.3 or later. Without a ServerName, a host's certificate must be valid for the dialed
	// address. If TLS is nil, connections are not encrypted.
	TLS func() *tls.Config
	// OwnUserOnly restricts connections, both accepted and dialed, to peers that run as root or as
	// the same user as this process.
	OwnUserOnly bool
	// Secret, if set, also restricts them to peers that prove that they can read it. It is ignored
	// with TLS.
	Secret LocalSecret
	// ReadSecret returns the secret in a directory that a peer has named. If it is nil, this host
	// cannot talk to a peer that has a secret.
	ReadSecret func(dir string) ([]byte, error)
	// Self returns the current identity of this host.
	Self func() Identity
	// IsRemoved reports whether a host was removed from the cluster. It may be nil.
	IsRemoved func(host string) bool
	// AvoidsRaft reports whether this host currently refuses Raft connections, in both directions.
	// It may be nil.
	AvoidsRaft func() bool
	// OnOtherCluster is called when a dial reaches a host of another cluster. It may be nil.
	OnOtherCluster func(address, cluster string)
	// Dial makes TCP connections. The default uses a net.Dialer.
	Dial func(ctx context.Context, address string) (net.Conn, error)
	// Logger logs refused connections. The default is slog.Default().
	Logger *slog.Logger

	handshakeTimeout time.Duration // 0: defaultHandshakeTimeout
	limits           limits        // zero: defaultLimits
}

// limits bound the resources that other hosts and programs can use up.
type limits struct {
	pending int // connections in their handshake
	perIP   int // pending connections from one IP address
	open    int // accepted connections
}

var defaultLimits = limits{pending: 256, perIP: 64, open: 2048}

const (
	defaultHandshakeTimeout = 5 * time.Second // for TLS and preface
	hangupTimeout           = time.Second     // how long a refused dialer has to read the reason
	hangupBytes             = 64 << 10        // how much it may still send in that time

	// userTimeout is how long sent data may stay unacknowledged before the connection counts as
	// broken.
	userTimeout = 10 * time.Second
)

// Port is the TCP port of a host, with all its connections: those that it accepted and those that
// it dialed.
type Port struct {
	config    Config
	log       *ratelog.Log
	listeners map[Purpose]*listener
	portID    uint64 // random number that identifies this Port

	// appendOffers records, by host ID, which hosts accept connections for pipelined entries. It is
	// updated whenever raft connects to a host.
	appendOffers sync.Map
	// foreignCaller is the last dialer that was refused because it belongs to another cluster.
	foreignCaller atomic.Pointer[ForeignCaller]

	stop       context.Context // done when the port is closed
	cancel     context.CancelFunc
	goroutines sync.WaitGroup

	mu       sync.Mutex
	closed   bool
	conns    map[*Conn]struct{} // accepted and dialed connections
	accepted int                // number of accepted connections in conns
	// pending maps each connection that is in its handshake to the dialer's IP address.
	pending      map[net.Conn]netip.Addr
	pendingPerIP map[netip.Addr]int
}

// New returns a Port that accepts connections. A connection is refused unless Listen has been
// called for its Purpose.
func New(c Config) (*Port, error) {
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.Advertise == nil {
		c.Advertise = c.Listener.Addr()
	}
	if c.Dial == nil {
		c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
	if c.AvoidsRaft == nil {
		c.AvoidsRaft = func() bool { return false }
	}
	if c.handshakeTimeout == 0 {
		c.handshakeTimeout = defaultHandshakeTimeout
	}
	if c.limits == (limits{}) {
		c.limits = defaultLimits
	}

	p := &Port{
		config: c, log: ratelog.New(c.Logger), portID: rand.Uint64(),
		conns: map[*Conn]struct{}{}, pending: map[net.Conn]netip.Addr{}, pendingPerIP: map[netip.Addr]int{},
	}
	p.stop, p.cancel = context.WithCancel(context.Background())
	if c.TLS != nil {
		if _, _, err := mutualTLS(c.TLS()); err != nil {
			return nil, err
		}
	}

	p.listeners = map[Purpose]*listener{Raft: newListener(p), RPC: newListener(p), Appends: newListener(p)}
	p.goroutines.Go(p.acceptConnections)
	return p, nil
}

// Listen returns a listener for incoming connections that have the given purpose. Once the listener
// is closed, the port refuses new connections for that purpose, but existing ones stay open.
func (p *Port) Listen(purpose Purpose) net.Listener {
	l := p.listeners[purpose]
	l.open.Store(true)
	return l
}

// Addr returns the address that other hosts use.
func (p *Port) Addr() net.Addr { return p.config.Advertise }

// Close closes the port and all its connections, and waits for its goroutines to exit.
func (p *Port) Close() error {
	p.mu.Lock()
	p.closed = true
	conns := make([]net.Conn, 0, len(p.conns)+len(p.pending))
	for c := range p.conns {
		conns = append(conns, c)
	}
	for c := range p.pending {
		conns = append(conns, c)
	}
	p.mu.Unlock()

	p.cancel()
	err := p.config.Listener.Close()
	if errors.Is(err, net.ErrClosed) {
		err = nil
	}
	for _, c := range conns {
		_ = c.Close()
	}

	p.goroutines.Wait()
	return err
}

// Drop closes all connections with a host, for example because it was removed from the cluster.
func (p *Port) Drop(host string) {
	p.mu.Lock()
	var conns []*Conn
	for c := range p.conns {
		if c.peer.Host == host {
			conns = append(conns, c)
		}
	}
	p.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
}

// add registers a connection after its handshake. It returns false if the port is closed or has too
// many connections.
func (p *Port) add(c *Conn) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	if !c.isDialed && p.accepted >= p.config.limits.open {
		return false
	}
	p.conns[c] = struct{}{}
	if !c.isDialed {
		p.accepted++
	}
	return true
}

func (p *Port) remove(c *Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := p.conns[c]; !ok {
		return
	}
	delete(p.conns, c)
	if !c.isDialed {
		p.accepted--
	}
}

// addPending registers a connection before its handshake. It returns false if the port is closed or
// too many handshakes are in progress.
func (p *Port) addPending(c net.Conn, ip netip.Addr) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed || len(p.pending) >= p.config.limits.pending || p.pendingPerIP[ip] >= p.config.limits.perIP {
		return false
	}
	p.pending[c] = ip
	p.pendingPerIP[ip]++
	return true
}

func (p *Port) removePending(c net.Conn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ip, ok := p.pending[c]
	if !ok {
		return
	}
	delete(p.pending, c)
	p.pendingPerIP[ip]--
	if p.pendingPerIP[ip] == 0 {
		delete(p.pendingPerIP, ip)
	}
}

// Conn is a connection between two hosts, after its handshake.
type Conn struct {
	net.Conn
	socket        net.Conn // the TCP connection; set on dialed connections
	port          *Port
	purpose       Purpose
	peer          Identity
	isDialed      bool // this host dialed; otherwise it accepted
	offersAppends bool // set on dialed connections; see appendsOffer
	once          sync.Once
	err           error // result of Close
}

// Peer returns the identity that the other host presented during the handshake. Its Cluster is
// empty if the host was not a member at that time.
func (c *Conn) Peer() Identity { return c.peer }

// Close closes the connection and unregisters it from the Port. It is safe to call more than once.
func (c *Conn) Close() error {
	c.once.Do(func() {
		c.port.remove(c)
		c.err = c.Conn.Close()
	})
	return c.err
}
