package wire

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/internal/peeruser"
)

// dialTimeout bounds the time to make a connection. It is short, so that a dial to a host that is
// down fails quickly, and a new attempt reaches the host soon after it comes back.
const dialTimeout = 3 * time.Second

// Dial connects to another host's port. If either host refuses the other, the error is a
// *RefusedError, which has already been logged.
func (p *Port) Dial(ctx context.Context, address string, purpose Purpose) (*Conn, error) {
	self := p.config.Self()
	if purpose.needsMembers() && self.Cluster == "" {
		return nil, &RefusedError{Code: NotMember, Address: address, Text: "this host is not a member of a cluster yet"}
	}
	if purpose.needsMembers() && p.config.AvoidsRaft() {
		return nil, &RefusedError{Code: Starting, Address: address, Text: "this host does not take part in Raft yet"}
	}

	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	stop := context.AfterFunc(p.stop, cancel)
	defer stop()

	c, err := p.dial(ctx, address, purpose, self)
	var r *RefusedError
	if errors.As(err, &r) && r.Code != Starting && p.stop.Err() == nil {
		p.log.Warn(r.Code.String()+" "+address, "no connection: "+r.Text, "to", address, "for", purpose,
			"host", idOrNone(r.Peer.Host), "cluster", idOrNone(r.Peer.Cluster))
		if r.Code == OtherCluster && p.config.OnOtherCluster != nil {
			p.config.OnOtherCluster(address, r.Peer.Cluster)
		}
	}
	return c, err
}

func (p *Port) dial(ctx context.Context, address string, purpose Purpose, self Identity) (c *Conn, err error) {
	raw, err := p.config.Dial(ctx, address)
	if err != nil {
		if ctx.Err() != nil {
			return nil, fmt.Errorf("connect to %s: no answer: %w", address, context.Cause(ctx))
		}
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	noteStep(ctx)
	stopDeadline := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	defer func() {
		if err != nil {
			stopDeadline()
			_ = raw.Close()
		}
	}()

	if err := p.checkAcceptorUser(ctx, raw, address); err != nil {
		return nil, err
	}

	setUserTimeout(raw)
	conn := raw
	if purpose.needsMembers() {
		conn = &progressConn{Conn: raw}
	}

	if p.config.TLS != nil {
		client, _, err := mutualTLS(p.config.TLS())
		if err != nil {
			return nil, err
		}
		if client.ServerName == "" {
			client.ServerName, _, _ = net.SplitHostPort(address)
		}
		t := tls.Client(conn, client)
		if err := t.HandshakeContext(ctx); err != nil {
			return nil, p.dialerTLSError(address, err)
		}
		noteStep(ctx)
		conn = t
	}

	send := p.sendProvenPreface
	if p.config.TLS != nil {
		send = p.sendPreface
	}
	a, err := send(ctx, conn, address, preface{Version, purpose, self, p.portID})
	if err != nil {
		return nil, err
	}
	if err := checkPrefaceReply(a, address, purpose, self); err != nil {
		return nil, err
	}

	noteStep(ctx)
	if !stopDeadline() {
		return nil, fmt.Errorf("connect to %s: %w", address, context.Cause(ctx))
	}
	c = &Conn{Conn: conn, socket: raw, port: p, purpose: purpose, peer: a.from, isDialed: true, offersAppends: a.text == appendsOffer}
	if !p.add(c) {
		return nil, fmt.Errorf("connect to %s: %w", address, net.ErrClosed)
	}
	return c, nil
}

// sendPreface sends a preface, and returns the acceptor's reply.
func (p *Port) sendPreface(ctx context.Context, conn net.Conn, address string, pre preface) (prefaceReply, error) {
	if _, err := conn.Write(pre.encode()); err != nil {
		return prefaceReply{}, fmt.Errorf("connect to %s: %w", address, err)
	}
	reply, err := readPrefaceReply(conn)
	if err != nil {
		return prefaceReply{}, p.missingReplyError(ctx, address, err)
	}
	return reply, nil
}

// checkAcceptorUser returns an error if the dialed socket belongs to an untrusted user. The check
// comes before the handshake, so that such a peer gets no chance to reply. Even a forged refusal
// would do harm, because a host stops permanently when it is told that it was removed.
func (p *Port) checkAcceptorUser(ctx context.Context, raw net.Conn, address string) error {
	if !p.config.OwnUserOnly {
		return nil
	}
	err := peeruser.CheckDialed(ctx, raw)
	if stranger, ok := errors.AsType[*peeruser.UntrustedPeerError](err); ok {
		return &RefusedError{Code: OtherUser, Address: address, Text: stranger.Error()}
	} else if err != nil {
		return fmt.Errorf("connect to %s: %w", address, err)
	}
	return nil
}

// missingReplyError returns the error to report when the peer sent no valid reply to this host's
// opening message.
func (p *Port) missingReplyError(ctx context.Context, address string, err error) error {
	var foreign *foreignBytes
	switch {
	case ctx.Err() != nil:
		return fmt.Errorf("connect to %s: no answer: %w", address, context.Cause(ctx))
	case isRemoteAlert(err):
		return p.certificateRefused(address, err)
	case errors.As(err, &foreign), errors.Is(err, errMalformed):
		return &RefusedError{Code: NotLockfs, Address: address, Text: "no lockfs daemon answers there"}
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("connect to %s: it closed the connection without an answer", address)
	}
	return fmt.Errorf("connect to %s: %w", address, err)
}

// checkPrefaceReply returns nil if the remote host accepted the connection, and this host is
// allowed to talk to it.
func checkPrefaceReply(a prefaceReply, address string, purpose Purpose, self Identity) error {
	refused := &RefusedError{Code: a.code, Address: address, Peer: a.from, Text: a.text}
	switch {
	case a.code != accepted:
		if a.text == "" {
			refused.Text = a.code.String()
		}
		return refused
	case a.version != Version:
		refused.Code = OtherVersion
	case a.from.Host == "":
		refused.Code = Malformed
	case a.from.Host == self.Host:
		refused.Code = SameHost
	case a.from.Cluster != self.Cluster && a.from.Cluster != "" && self.Cluster != "":
		refused.Code = OtherCluster
	case purpose.needsMembers() && a.from.Cluster == "":
		refused.Code = NotMember
	default:
		return nil
	}
	refused.Text, _ = refusalTexts(refused.Code, preface{version: Version, from: self}, a.from)
	return refused
}

// setUserTimeout applies userTimeout to a new connection.
func setUserTimeout(c net.Conn) { setAckTimeout(c, userTimeout) }

// setAckTimeout sets how long sent data may stay unacknowledged before the kernel closes the
// connection. If the option cannot be set, the kernel's default limit applies.
func setAckTimeout(c net.Conn, timeout time.Duration) {
	if simulated, ok := c.(interface{ SetUserTimeout(time.Duration) }); ok {
		simulated.SetUserTimeout(timeout)
	}
	s, ok := c.(syscall.Conn)
	if !ok {
		return
	}
	if rc, err := s.SyscallConn(); err == nil {
		_ = rc.Control(func(fd uintptr) {
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(timeout/time.Millisecond))
		})
	}
}
