package wire

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
)

// maxMessage is the maximum size of a gRPC message in bytes.
const maxMessage = 20 << 20

// The flow control windows: how many bytes may be sent before the receiver must read some. Their
// sizes are fixed, so that grpc does not measure the bandwidth with pings.
const (
	streamWindow = 1 << 20
	connWindow   = 4 << 20
)

// An idle connection is pinged every keepaliveInterval, and closed if there is no response within
// keepaliveTimeout.
const (
	keepaliveInterval = 10 * time.Second
	keepaliveTimeout  = 5 * time.Second
)

// maxStreams is the maximum number of concurrent calls on one connection.
const maxStreams = 64

// NewServer returns a gRPC server that is meant to serve the listener returned by p.Listen(RPC).
func (p *Port) NewServer(opts ...grpc.ServerOption) *grpc.Server {
	return grpc.NewServer(append([]grpc.ServerOption{
		grpc.Creds(prefaceCredentials{}),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxConcurrentStreams(maxStreams),
		grpc.InitialWindowSize(streamWindow), grpc.InitialConnWindowSize(connWindow),
		grpc.ConnectionTimeout(defaultHandshakeTimeout), grpc.WaitForHandlers(true),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: keepaliveInterval, Timeout: keepaliveTimeout}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: keepaliveInterval / 2, PermitWithoutStream: true}),
	}, opts...)...)
}

// Client is one connection for gRPC calls. Once it is broken, all calls fail: the caller must
// Connect again.
type Client struct {
	*grpc.ClientConn
	conn *Conn
}

// Peer returns the identity of the other host.
func (c *Client) Peer() Identity { return c.conn.Peer() }

// SetAckTimeout makes the connection break if the other host's kernel leaves data unacknowledged for
// that long. It measures only the network, so a slow daemon or disk does not count.
func (c *Client) SetAckTimeout(timeout time.Duration) { setAckTimeout(c.conn.socket, timeout) }

// Close cancels all calls and closes the connection. It closes the underlying connection first,
// because gRPC could otherwise spend seconds trying to send a final message to an unresponsive
// peer.
func (c *Client) Close() error { return errors.Join(c.conn.Close(), c.ClientConn.Close()) }

var errBroken = errors.New("the connection is broken")

// Connect opens a gRPC connection to the host at address. It returns the same errors as Dial.
func (p *Port) Connect(ctx context.Context, address string) (*Client, error) {
	conn, err := p.Dial(ctx, address, RPC)
	if err != nil {
		return nil, err
	}
	return newClient(conn)
}

// ConnectHost opens a gRPC connection to the host with the given ID, trying all addresses
// concurrently. It fails if only other hosts respond.
func (p *Port) ConnectHost(ctx context.Context, host string, addresses ...string) (*Client, error) {
	conn, err := dialHost(ctx, host, addresses, nil, func(ctx context.Context, address string) (*Conn, error) {
		return p.Dial(ctx, address, RPC)
	})
	if err != nil {
		return nil, err
	}
	return newClient(conn)
}

func newClient(conn *Conn) (*Client, error) {
	var used atomic.Bool
	cc, err := grpc.NewClient("passthrough:///lockfs",
		grpc.WithContextDialer(func(context.Context, string) (net.Conn, error) {
			if used.Swap(true) {
				return nil, errBroken
			}
			return conn, nil
		}),
		grpc.WithTransportCredentials(prefaceCredentials{}), grpc.WithIdleTimeout(0), grpc.WithDisableServiceConfig(), grpc.WithDisableRetry(),
		grpc.WithInitialWindowSize(streamWindow), grpc.WithInitialConnWindowSize(connWindow),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: keepaliveInterval, Timeout: keepaliveTimeout}),
	)
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	return &Client{cc, conn}, nil
}

// PeerOf returns the identity of the calling host. ctx is the context of a gRPC handler.
func PeerOf(ctx context.Context) (Identity, bool) {
	if p, ok := peer.FromContext(ctx); ok {
		if a, ok := p.AuthInfo.(authInfo); ok {
			return a.peer, true
		}
	}
	return Identity{}, false
}

// prefaceCredentials are gRPC's transport credentials for a Conn, whose handshake is already
// complete.
type prefaceCredentials struct{}

// authInfo tells a gRPC handler the identity of the caller.
type authInfo struct {
	credentials.CommonAuthInfo
	peer Identity
}

func (authInfo) AuthType() string { return "lockfs" }

// authInfoOf implements gRPC's client and server handshakes by returning c and the peer's identity.
// It does no I/O, because the Port has already performed its own handshake on c.
func (prefaceCredentials) authInfoOf(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, ok := c.(*Conn)
	if !ok {
		return nil, nil, errors.New("this connection has no preface")
	}
	level := credentials.NoSecurity
	if conn.port.config.TLS != nil {
		level = credentials.PrivacyAndIntegrity
	}
	return c, authInfo{credentials.CommonAuthInfo{SecurityLevel: level}, conn.peer}, nil
}

func (h prefaceCredentials) ClientHandshake(_ context.Context, _ string, c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return h.authInfoOf(c)
}

func (h prefaceCredentials) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return h.authInfoOf(c)
}

func (prefaceCredentials) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "lockfs"}
}

func (h prefaceCredentials) Clone() credentials.TransportCredentials { return h }

func (prefaceCredentials) OverrideServerName(string) error { return nil }
