package wire

import (
	"context"
	"io"
	"io/fs"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// withSecret gives a port a secret in the named directory.
func withSecret(dir string) func(*Config) {
	return func(c *Config) { c.Secret = LocalSecret{Dir: dir, Value: []byte("the secret in " + dir)} }
}

// seeing lets a port read the secrets in the named directories only.
func seeing(dirs ...string) func(*Config) {
	return func(c *Config) {
		c.ReadSecret = func(dir string) ([]byte, error) {
			if !slices.Contains(dirs, dir) {
				return nil, fs.ErrNotExist
			}
			return []byte("the secret in " + dir), nil
		}
	}
}

func TestHostWithSecretTalksOnlyToPeersThatCanReadIt(t *testing.T) {
	hasOtherFileAtThatPath := func(c *Config) {
		c.ReadSecret = func(string) ([]byte, error) { return []byte("another secret"), nil }
	}
	for name, c := range map[string]struct {
		peer       []func(*Config)
		isAdmitted bool
	}{
		"neighbor":                   {[]func(*Config){withSecret("/peer"), seeing("/host")}, true},
		"neighbor without a secret":  {[]func(*Config){seeing("/host")}, true},
		"container":                  {[]func(*Config){withSecret("/peer"), seeing("/peer")}, false},
		"container without a secret": {[]func(*Config){seeing()}, false},
		"container with that path":   {[]func(*Config){hasOtherFileAtThatPath}, false},
	} {
		t.Run(name, func(t *testing.T) {
			host := newPort(t, Identity{"x", "host"}, withSecret("/host"), seeing("/host", "/peer")).echo()
			peer := newPort(t, Identity{"x", "peer"}, c.peer...).echo()
			for _, purpose := range []Purpose{Raft, RPC} {
				for _, pair := range [][2]*testPort{{host, peer}, {peer, host}} {
					err := dial(t, pair[0], pair[1], purpose)
					isRefused := IsRefusal(err, OtherUser) && strings.Contains(err.Error(), "lockfs invite")
					if (c.isAdmitted && err != nil) || (!c.isAdmitted && !isRefused) {
						t.Errorf("dial for %v from %v = %v, want admitted = %v", purpose, pair[0].self.Load(), err, c.isAdmitted)
					}
				}
			}
		})
	}
}

func TestRepeatingThePrefaceDoesNotReplaceTheProof(t *testing.T) {
	host := newPort(t, Identity{"x", "host"}, withSecret("/host")).echo()
	c, err := net.Dial("tcp", host.at())
	fixture.Must(t, err)
	defer c.Close()

	pre := preface{Version, RPC, Identity{"x", "peer"}, 1}.encode()
	_, err = c.Write(slices.Concat(pre, pre))
	fixture.Must(t, err)
	if reply, err := readPrefaceReply(c); err != nil || reply.code != OtherUser || reply.from != (Identity{}) {
		t.Errorf("first reply = %+v, %v; want an anonymous OtherUser refusal", reply, err)
	}
	if reply, err := readPrefaceReply(c); err == nil {
		t.Errorf("second reply = %+v, want a closed connection", reply)
	}
}

// A host stops permanently when it is told that it was removed.
func TestRefusalBeforeTheProofIsNotBelieved(t *testing.T) {
	host := newPort(t, Identity{"x", "host"}, withSecret("/host"), func(c *Config) {
		c.Dial = func(context.Context, string) (net.Conn, error) {
			own, other := net.Pipe()
			go func() {
				defer other.Close()
				_, _ = readPreface(other)
				_, _ = other.Write(prefaceReply{version: Version, code: Removed, from: Identity{"x", "leader"}}.encode())
			}()
			return own, nil
		}
	})
	if _, err := host.Dial(t.Context(), "leader:1", RPC); !IsRefusal(err, OtherUser) {
		t.Errorf("dial = %v, want an OtherUser refusal", err)
	}
}

// forwardOnce passes the listener's next connection on to an address.
func forwardOnce(l net.Listener, address string) {
	from, err := l.Accept()
	if err != nil {
		return
	}
	defer from.Close()
	to, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	go func() { _, _ = io.Copy(to, from); _ = to.Close() }()
	_, _ = io.Copy(from, to)
}

func TestProofPassesOnlyThroughAnAdvertisedProxy(t *testing.T) {
	for _, isAdvertised := range []bool{true, false} {
		proxy, err := net.Listen("tcp", "127.0.0.1:0")
		fixture.Must(t, err)
		defer proxy.Close()
		host := newPort(t, Identity{"x", "host"}, withSecret("/host"), func(c *Config) {
			if isAdvertised {
				c.Advertise = proxy.Addr()
			}
		}).echo()
		go forwardOnce(proxy, host.config.Listener.Addr().String())

		_, err = newPort(t, Identity{"x", "peer"}, seeing("/host")).Dial(t.Context(), proxy.Addr().String(), RPC)
		if (isAdvertised && err != nil) || (!isAdvertised && !IsRefusal(err, OtherUser)) {
			t.Errorf("dial through a proxy (advertised: %v) = %v", isAdvertised, err)
		}
	}
}
