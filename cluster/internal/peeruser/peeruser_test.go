package peeruser

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

const otherUser = 61002

// dialAs opens a loopback listener and connects to it as the user with the given ID. It returns the
// listener and the connection, which has not been accepted yet.
func dialAs(t *testing.T, uid int) (net.Listener, net.Conn) {
	t.Helper()
	fixture.NeedRoot(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	fixture.Must(t, err)
	t.Cleanup(func() { _ = l.Close() })
	c, err := fixture.AsUser(uid, func() (net.Conn, error) { return net.Dial("tcp", l.Addr().String()) })
	fixture.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return l, c
}

func acceptAs(t *testing.T, uid int, l net.Listener) net.Conn {
	t.Helper()
	c, err := fixture.AsUser(uid, l.Accept)
	fixture.Must(t, err)
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestEachEndLearnsTheUserOfTheOther(t *testing.T) {
	for _, users := range []struct{ dialer, acceptor int }{{0, 0}, {otherUser, 0}, {0, otherUser}} {
		l, dialed := dialAs(t, users.dialer)
		accepted := acceptAs(t, users.acceptor, l)
		for _, end := range []struct {
			err  error
			peer int
		}{{CheckAccepted(accepted), users.dialer}, {CheckDialed(t.Context(), dialed), users.acceptor}} {
			stranger, _ := errors.AsType[*UntrustedPeerError](end.err)
			if (end.peer == 0 && end.err != nil) || (end.peer != 0 && (stranger == nil || stranger.UID != otherUser)) {
				t.Errorf("%+v: the check of the end of user %d returns %v", users, end.peer, end.err)
			}
		}
	}
}

// The kernel reports a socket that no process has open as owned by root. Such a peer must not be
// trusted.
func TestSocketWithoutProcessIsNotBelieved(t *testing.T) {
	l, dialed := dialAs(t, otherUser)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	if err := CheckDialed(ended, dialed); !errors.Is(err, context.Canceled) {
		t.Errorf("CheckDialed before the accept = %v, want context.Canceled", err)
	}
	fixture.Must(t, dialed.Close())
	if err := CheckAccepted(acceptAs(t, 0, l)); !errors.Is(err, ErrClosed) {
		t.Errorf("CheckAccepted after the peer closed = %v, want ErrClosed", err)
	}
}

// madeUpConn reports the addresses of a connection that does not exist.
type madeUpConn struct {
	net.Conn
	remote net.Addr
}

func (c madeUpConn) LocalAddr() net.Addr  { return &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: 1} }
func (c madeUpConn) RemoteAddr() net.Addr { return c.remote }

func TestEndWithoutSocketIsNotBelieved(t *testing.T) {
	l, _ := dialAs(t, 0)
	if err := CheckAccepted(madeUpConn{remote: l.Addr()}); !errors.Is(err, ErrClosed) {
		t.Errorf("CheckAccepted with a listener's address = %v, want ErrClosed", err)
	}
	err := CheckAccepted(madeUpConn{remote: &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 7420}})
	if stranger, ok := errors.AsType[*UntrustedPeerError](err); !ok || !stranger.IsRemote {
		t.Errorf("CheckAccepted with a remote address = %v, want an UntrustedPeerError with IsRemote", err)
	}
}

func TestSockDiagAndProcAgree(t *testing.T) {
	_, c := dialAs(t, otherUser)
	for name, find := range map[string]func(local, remote netip.AddrPort) (socket, error){"sock_diag": querySockDiag, "/proc": searchProc} {
		s, err := find(addressOf(c.LocalAddr()), addressOf(c.RemoteAddr()))
		if err != nil || s.state != stateEstablished || s.uid != otherUser || s.inode == 0 {
			t.Errorf("%s found %+v, %v; want an established socket of user %d", name, s, err, otherUser)
		}
	}
}
