package wire

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"unicode/utf8"
)

func TestConnections(t *testing.T) {
	noLeaks(t)
	authority := newCA(t)
	for _, test := range []struct {
		name string
		opt  func(*Config)
	}{{"plain", func(*Config) {}}, {"TLS", authority.with(t)}} {
		t.Run(test.name, func(t *testing.T) {
			a, b := newPort(t, Identity{"c", "a"}, test.opt), newPort(t, Identity{"c", "b"}, test.opt).echo()
			for _, purpose := range []Purpose{Raft, RPC} {
				if err := dial(t, a, b, purpose); err != nil {
					t.Errorf("dial for %v: %v", purpose, err)
				}
			}
			c, err := a.Dial(t.Context(), b.at(), RPC)
			if err != nil {
				t.Fatal(err)
			}
			if c.Peer() != (Identity{"c", "b"}) {
				t.Errorf("Peer = %+v, want host b of cluster c", c.Peer())
			}
			if got := a.log.String() + b.log.String(); got != "" {
				t.Errorf("logged: %s", got)
			}
			b.Drop("a")
			if _, err := c.Read(make([]byte, 1)); err == nil {
				t.Error("the connection of a dropped host still works")
			}
			b.Close()
			if err := dial(t, a, b, RPC); err == nil {
				t.Error("a closed port answers")
			}
		})
	}
}

// TestRefusals checks each reason for refusing a connection, and that both sides log it exactly
// once.
func TestRefusals(t *testing.T) {
	noLeaks(t)
	member := Identity{"c1", "b"}
	for _, test := range []struct {
		name             string
		from, to         Identity
		purpose          Purpose
		code             Code
		dialer, acceptor string // expected text in each side's log
		change           func(*Config)
		noListener       bool
	}{
		{name: "member to member", from: Identity{"c1", "a"}, to: member, purpose: Raft},
		{name: "new host to member", from: Identity{"", "a"}, to: member, purpose: RPC},
		{name: "member to new host", from: Identity{"c1", "a"}, to: Identity{"", "b"}, purpose: RPC},
		{name: "two new hosts", from: Identity{"", "a"}, to: Identity{"", "b"}, purpose: RPC},
		{name: "another cluster", from: Identity{"c2", "a"}, to: member, purpose: RPC, code: OtherCluster,
			dialer: "it belongs to cluster c1 and this host to cluster c2", acceptor: "it belongs to cluster c2 and this host to cluster c1"},
		{name: "raft of another cluster", from: Identity{"c2", "a"}, to: member, purpose: Raft, code: OtherCluster,
			dialer: "never merge", acceptor: "never merge"},
		{name: "raft to a new host", from: Identity{"c1", "a"}, to: Identity{"", "b"}, purpose: Raft, code: Starting,
			dialer: "it is still starting"},
		{name: "the same host", from: Identity{"c1", "b"}, to: member, purpose: RPC, code: SameHost,
			dialer: "same host id", acceptor: "same host id"},
		{name: "removed", from: Identity{"c1", "a"}, to: member, purpose: Raft, code: Removed,
			dialer: "this host was removed from the cluster", acceptor: "it was removed from the cluster",
			change: func(c *Config) { c.IsRemoved = func(host string) bool { return host == "a" } }},
		{name: "busy", from: Identity{"c1", "a"}, to: member, purpose: Raft, code: Busy,
			dialer: "it has too many connections", acceptor: "this host has too many connections",
			change: func(c *Config) { c.limits = limits{pending: 8, perIP: 8, open: -1} }},
		{name: "starting", from: Identity{"c1", "a"}, to: member, purpose: Raft, code: Starting,
			dialer: "it is still starting", noListener: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			change := func(*Config) {}
			if test.change != nil {
				change = test.change
			}
			a, b := newPort(t, test.from), newPort(t, test.to, change)
			if !test.noListener {
				b.echo()
			}
			for range 3 {
				err := dial(t, a, b, test.purpose)
				if test.code == accepted {
					if err != nil {
						t.Fatal(err)
					}
					continue
				}
				if !IsRefusal(err, test.code) || !strings.Contains(err.Error(), test.dialer) {
					t.Fatalf("dial = %v, want the refusal %q with the text %q", err, test.code, test.dialer)
				}
			}
			if test.code == accepted || test.code == Starting {
				return
			}
			eventually(t, "both logs have the refusal, once: "+a.log.String()+b.log.String(), func() bool {
				return a.log.count(test.dialer) == 1 && b.log.count(test.acceptor) == 1
			})
			if a.log.count("\n") != 1 || b.log.count("\n") != 1 {
				t.Errorf("logged more:\n%s%s", a.log, b.log)
			}
		})
	}
	t.Run("raft of a new host", func(t *testing.T) {
		a, b := newPort(t, Identity{"", "a"}), newPort(t, member).echo()
		if err := dial(t, a, b, Raft); !IsRefusal(err, NotMember) {
			t.Errorf("dial = %v, want a NotMember refusal", err)
		}
	})
	t.Run("itself", func(t *testing.T) {
		a := newPort(t, member).echo()
		if err := dial(t, a, a, RPC); !IsRefusal(err, DialedSelf) {
			t.Errorf("dial = %v, want a DialedSelf refusal", err)
		}
	})
	t.Run("becomes a member", func(t *testing.T) {
		a, b := newPort(t, Identity{"", "a"}), newPort(t, member).echo()
		if err := dial(t, a, b, RPC); err != nil {
			t.Error(err)
		}
		a.self.Store(&Identity{"c1", "a"})
		if err := dial(t, a, b, Raft); err != nil {
			t.Error(err)
		}
	})
}

// TestInvalidPrefaceReplies checks that Dial fails with the right error if the server is not a
// lockfs daemon of this cluster, or sends an invalid reply.
func TestInvalidPrefaceReplies(t *testing.T) {
	noLeaks(t)
	id := Identity{"c1", "b"}
	for _, test := range []struct {
		name   string
		answer string
		code   Code
	}{
		{"newer version", string(prefaceReply{version: Version + 1, code: OtherVersion, from: id, text: "too old"}.encode()), OtherVersion},
		{"newer version says yes", string(prefaceReply{version: Version + 1, from: id}.encode()), OtherVersion},
		{"unknown code", string(prefaceReply{version: Version, code: 200, from: id}.encode()), 200},
		{"yes from another cluster", string(prefaceReply{version: Version, from: Identity{"c2", "b"}}.encode()), OtherCluster},
		{"yes without a host ID", string(prefaceReply{version: Version}.encode()), Malformed},
		{"yes from this host", string(prefaceReply{version: Version, from: Identity{"c1", "a"}}.encode()), SameHost},
		{"SSH", "SSH-2.0-OpenSSH_9.6\r\n", NotLockfs},
		{"too long", magic + "\x01\x00\xff\xff" + strings.Repeat("x", 1<<16), NotLockfs},
		{"malformed", magic + "\x01\x00\x00\x02\xff\xff", NotLockfs},
		{"closed", "", 0},
		{"cut off", magic + "\x01", 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			l, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			defer l.Close()
			go func() {
				c, err := l.Accept()
				if err != nil {
					return
				}
				_, _ = readPreface(c)
				_, _ = io.WriteString(c, test.answer)
				awaitHangup(c)
				c.Close()
			}()
			a := newPort(t, Identity{"c1", "a"})
			_, err = a.Dial(t.Context(), l.Addr().String(), Raft)
			if err == nil || (test.code != 0 && !IsRefusal(err, test.code)) {
				t.Errorf("Dial = %v, want an error (refusal code %d, if not 0)", err, test.code)
			}
			if strings.ContainsFunc(err.Error(), func(r rune) bool { return r == 0 || r == '\n' || r == utf8.RuneError }) {
				t.Errorf("the error contains unprintable bytes of the answer: %q", err)
			}
		})
	}
	t.Run("silent", func(t *testing.T) {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			c, err := l.Accept()
			if err != nil {
				return
			}
			defer c.Close()
			_, _ = readPreface(c)
			cancel() // the dialer is now waiting for the reply
			_, _ = io.Copy(io.Discard, c)
		}()
		a := newPort(t, Identity{"c1", "a"})
		if _, err := a.Dial(ctx, l.Addr().String(), Raft); err == nil || !strings.Contains(err.Error(), "no answer") {
			t.Errorf("Dial = %v, want an error that says there was no answer", err)
		}
	})
}
