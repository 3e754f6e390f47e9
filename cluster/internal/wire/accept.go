package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/peeruser"
)

// listener is a net.Listener that yields the accepted connections for one Purpose.
type listener struct {
	port   *Port
	conns  chan *Conn
	open   atomic.Bool // Listen was called, and Close was not
	once   sync.Once
	closed chan struct{}

	onForeignCaller atomic.Pointer[func(ForeignCaller)] // see Port.OnForeignCaller
}

func newListener(p *Port) *listener {
	return &listener{port: p, conns: make(chan *Conn), closed: make(chan struct{})}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
	case <-l.port.stop.Done():
	}
	return nil, &net.OpError{Op: "accept", Net: "tcp", Addr: l.Addr(), Err: net.ErrClosed}
}

func (l *listener) Close() error {
	l.open.Store(false)
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *listener) Addr() net.Addr { return l.port.config.Advertise }

// The minimum and maximum delay before accept(2) is retried after an error, such as EMFILE.
const (
	minAcceptPause = 5 * time.Millisecond
	maxAcceptPause = time.Second
)

// acceptConnections accepts TCP connections until the port is closed, and handles each in a
// goroutine of its own.
func (p *Port) acceptConnections() {
	pause := time.Duration(0)
	for {
		c, err := p.config.Listener.Accept()
		if err != nil {
			if p.stop.Err() != nil || errors.Is(err, net.ErrClosed) {
				return
			}
			p.log.Warn("accept", "cannot accept connections", "err", err)
			pause = min(max(2*pause, minAcceptPause), maxAcceptPause)
			select {
			case <-time.After(pause):
			case <-p.stop.Done():
			}
			continue
		}
		pause = 0

		ip := ipOf(c.RemoteAddr())
		var userErr error
		if p.config.OwnUserOnly {
			userErr = peeruser.CheckAccepted(c)
		}
		if userErr != nil {
			// On loopback, an untrusted user can choose any source address, so all untrusted peers
			// share a single per-IP limit.
			ip = netip.Addr{}
		}

		if !p.addPending(c, ip) {
			p.log.Warn("pending "+ip.String(), "closed a connection: too many others are still in their handshake", "from", c.RemoteAddr())
			_ = c.Close()
			continue
		}
		p.goroutines.Go(func() { p.acceptConnection(c, userErr) })
	}
}

// ipOf returns the IP address of a connection's other side.
func ipOf(a net.Addr) netip.Addr {
	ap, err := netip.ParseAddrPort(a.String())
	if err != nil {
		return netip.Addr{}
	}
	return ap.Addr().Unmap()
}

// acceptConnection performs the handshake on an incoming connection, and passes the connection to
// the listener for the requested protocol. A non-nil userErr means that the peer is not known to
// run as a trusted user, so the connection is refused.
func (p *Port) acceptConnection(raw net.Conn, userErr error) {
	ctx, cancel := context.WithTimeout(p.stop, p.config.handshakeTimeout)
	defer cancel()
	deadline, _ := ctx.Deadline()
	_ = raw.SetDeadline(deadline) // fails only if the connection is closed

	var c *Conn
	var err error
	if userErr != nil {
		err = refuseUser(raw, userErr)
	} else {
		c, err = p.handshake(ctx, raw)
	}
	p.removePending(raw)

	if err != nil {
		_ = raw.Close()
		p.logFailure(raw, err)
		return
	}

	_ = raw.SetDeadline(time.Time{})
	l := p.listeners[c.purpose]
	select {
	case l.conns <- c:
	case <-l.closed:
		_ = c.Close()
	case <-ctx.Done():
		_ = c.Close()
	}
}

// handshake performs the TLS handshake and reads the dialer's preface. It returns the connection if
// this host accepts it. Otherwise it sends the dialer the reason, if possible.
func (p *Port) handshake(ctx context.Context, raw net.Conn) (*Conn, error) {
	setUserTimeout(raw)
	conn := raw

	if p.config.TLS != nil {
		_, server, err := mutualTLS(p.config.TLS())
		if err != nil {
			return nil, err
		}
		t := tls.Server(raw, server)
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, p.acceptorTLSError(raw, err)
		}
		conn = t
	}

	var pre preface
	var err error
	if p.config.TLS != nil {
		pre, err = readPreface(conn)
	} else {
		pre, err = p.readProvenPreface(conn)
	}
	self := p.config.Self()
	if err != nil {
		var foreign *foreignBytes
		switch {
		case errors.As(err, &foreign) && foreign.isTLS():
			return nil, p.refuse(conn, NoTLS, preface{}, self)
		case errors.Is(err, errMalformed):
			return nil, p.refuse(conn, Malformed, pre, self)
		}
		return nil, err
	}

	if code := p.checkPreface(pre, self); code != accepted {
		if code == OtherCluster {
			caller := ForeignCaller{IP: ipOf(raw.RemoteAddr()), Cluster: pre.from.Cluster, Time: time.Now()}
			p.foreignCaller.Store(&caller)
			if notify := p.listeners[pre.purpose].onForeignCaller.Load(); notify != nil {
				(*notify)(caller)
			}
		}
		return nil, p.refuse(conn, code, pre, self)
	}

	c := &Conn{Conn: conn, port: p, purpose: pre.purpose, peer: pre.from}
	if !p.add(c) {
		return nil, p.refuse(conn, Busy, pre, self)
	}

	a := prefaceReply{version: Version, from: self}
	if p.listeners[Appends].open.Load() {
		a.text = appendsOffer
	}
	if _, err := conn.Write(a.encode()); err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

// checkPreface decides whether this host accepts a connection.
func (p *Port) checkPreface(pre preface, self Identity) Code {
	isSameCluster := pre.from.Cluster == self.Cluster
	switch {
	case pre.version != Version:
		return OtherVersion
	case pre.purpose == secretExchange:
		return Malformed
	case pre.from.Host == self.Host && pre.portID == p.portID:
		return DialedSelf
	case pre.from.Host == self.Host:
		return SameHost
	case !isSameCluster && pre.from.Cluster != "" && self.Cluster != "":
		return OtherCluster
	case pre.purpose.needsMembers() && pre.from.Cluster == "":
		return NotMember
	case pre.purpose.needsMembers() && self.Cluster == "":
		// The leader has admitted this host, and has connected before its response arrived here.
		return Starting
	case isSameCluster && self.Cluster != "" && p.isRemoved(pre.from.Host):
		return Removed
	case !p.listeners[pre.purpose].open.Load(), pre.purpose.needsMembers() && p.config.AvoidsRaft():
		return Starting
	}
	return accepted
}

func (p *Port) isRemoved(host string) bool {
	return p.config.IsRemoved != nil && p.config.IsRemoved(host)
}

// refuse tells the dialer why this host refuses the connection. It returns the error for this
// host's log.
func (p *Port) refuse(c net.Conn, code Code, pre preface, self Identity) error {
	dialerText, acceptorText := refusalTexts(code, pre, self)
	a := prefaceReply{version: Version, code: code, text: dialerText}
	if code != Malformed && code != NoTLS && code != NeedTLS {
		a.from = self
	}
	if _, err := c.Write(a.encode()); err == nil {
		awaitHangup(c)
	}
	return &RefusedError{Code: code, Address: c.RemoteAddr().String(), Peer: pre.from, Text: acceptorText}
}

// refuseUser tells a peer that runs as an untrusted user why it is refused, without revealing this
// host's identity. It returns the error for this host to log.
func refuseUser(c net.Conn, userErr error) error {
	stranger, ok := errors.AsType[*peeruser.UntrustedPeerError](userErr)
	if !ok {
		return userErr
	}
	// Wait for the preface. The dialer sends it only after checking which user owns our socket, so
	// the socket must stay open until then.
	_, _ = readPreface(c)
	if _, err := c.Write(prefaceReply{version: Version, code: OtherUser, text: stranger.MessageForPeer()}.encode()); err == nil {
		awaitHangup(c)
	}
	return &RefusedError{Code: OtherUser, Address: c.RemoteAddr().String(), Text: stranger.Error()}
}

// awaitHangup waits briefly for the peer to hang up, and discards incoming data meanwhile. Call it
// before closing a connection. Closing a socket that has unread incoming data resets the
// connection, and the peer may then lose our last message.
func awaitHangup(c net.Conn) {
	if w, ok := c.(interface{ CloseWrite() error }); ok && w.CloseWrite() == nil {
		_ = c.SetReadDeadline(time.Now().Add(hangupTimeout))
		_, _ = io.CopyN(io.Discard, c, hangupBytes)
	}
}

// logFailure logs why a handshake failed. It logs nothing if the peer simply hung up, as port scans
// and health checks do, or was refused because this host is still starting.
func (p *Port) logFailure(c net.Conn, err error) {
	var r *RefusedError
	switch {
	case p.stop.Err() != nil || errors.Is(err, io.EOF) || errors.Is(err, peeruser.ErrClosed) || IsRefusal(err, Starting):
	case errors.As(err, &r):
		p.log.Warn(r.Code.String()+" "+ipOf(c.RemoteAddr()).String()+r.Peer.Host, "a connection is refused: "+r.Text,
			"from", r.Address, "host", idOrNone(r.Peer.Host), "cluster", idOrNone(r.Peer.Cluster))
	default:
		p.log.Warn("broken "+ipOf(c.RemoteAddr()).String(), "connection failed during the handshake", "from", c.RemoteAddr(), "err", err)
	}
}

// A ForeignCaller is a host of another cluster that has connected with credentials that this host
// accepts.
type ForeignCaller struct {
	IP      netip.Addr
	Cluster string // its ID
	Time    time.Time
}

// LastForeignCaller returns the most recent host from another cluster that tried to connect, or nil
// if there was none.
func (p *Port) LastForeignCaller() *ForeignCaller { return p.foreignCaller.Load() }

// OnForeignCaller sets a function to call whenever a host of another cluster tries to connect for
// the given purpose.
func (p *Port) OnForeignCaller(purpose Purpose, notify func(ForeignCaller)) {
	p.listeners[purpose].onForeignCaller.Store(&notify)
}
