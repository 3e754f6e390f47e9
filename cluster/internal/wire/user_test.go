package wire

import (
	"context"
	"net"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

const otherUser = 61002

type otherUserListener struct{ net.Listener }

func (l otherUserListener) Accept() (net.Conn, error) {
	return fixture.AsUser(otherUser, l.Listener.Accept)
}

// ofOtherUser configures a port to create its sockets under a different user ID.
func ofOtherUser(c *Config) {
	c.Listener = otherUserListener{c.Listener}
	c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		return fixture.AsUser(otherUser, func() (net.Conn, error) { return new(net.Dialer).DialContext(ctx, "tcp", address) })
	}
}

func ownUserOnly(c *Config) { c.OwnUserOnly = true }

func TestOwnUserOnlyRefusesOthersInBothDirections(t *testing.T) {
	fixture.NeedRoot(t)
	host := newPort(t, Identity{"x", "host"}, ownUserOnly).echo()
	own := newPort(t, Identity{"x", "own"}, ownUserOnly).echo()
	other := newPort(t, Identity{"x", "other"}, ofOtherUser).echo()
	open := newPort(t, Identity{"x", "open"}).echo()
	for _, purpose := range []Purpose{Raft, RPC} {
		for _, pair := range [][2]*testPort{{host, own}, {other, open}, {open, other}} {
			if err := dial(t, pair[0], pair[1], purpose); err != nil {
				t.Errorf("%v from %v: %v", purpose, pair[0].self.Load(), err)
			}
		}
		for _, pair := range [][2]*testPort{{host, other}, {other, host}} {
			if err := dial(t, pair[0], pair[1], purpose); !IsRefusal(err, OtherUser) || !strings.Contains(err.Error(), "--insecure") {
				t.Errorf("dial for %v from %v = %v, want an OtherUser refusal that mentions --insecure", purpose, pair[0].self.Load(), err)
			}
		}
	}
	eventually(t, "the host logs the user", func() bool { return host.log.count("is refused: it runs as user 61002") > 0 })
}

// A process of another user must not be able to convince a host that it was removed from the
// cluster. Such a message would stop the host permanently.
func TestRefusalOfOtherUserIsNotBelieved(t *testing.T) {
	fixture.NeedRoot(t)
	host := newPort(t, Identity{"x", "host"}, ownUserOnly)
	other := newPort(t, Identity{"x", "other"}, ofOtherUser, func(c *Config) { c.IsRemoved = func(string) bool { return true } }).echo()
	if err := dial(t, host, other, RPC); !IsRefusal(err, OtherUser) {
		t.Errorf("dial = %v, want an OtherUser refusal", err)
	}
}

func TestIdleConnectionsOfOtherUserKeepNoHostOut(t *testing.T) {
	fixture.NeedRoot(t)
	host := newPort(t, Identity{"x", "host"}, ownUserOnly, func(c *Config) { c.limits = limits{pending: 4, perIP: 2, open: 4} }).echo()
	for range 8 {
		c, err := fixture.AsUser(otherUser, func() (net.Conn, error) { return net.Dial("tcp", host.at()) })
		fixture.Must(t, err)
		t.Cleanup(func() { _ = c.Close() })
	}
	fixture.Must(t, dial(t, newPort(t, Identity{"x", "own"}, ownUserOnly), host, RPC))
}
