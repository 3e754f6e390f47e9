package wire

import (
	"context"
	"io"
	"net"
	"strings"
	"testing"
	"time"
)

// TestInvalidPrefaces checks that the port closes a connection whose opening bytes are invalid. The
// port must do so within the handshake timeout, and keep working afterwards.
func TestInvalidPrefaces(t *testing.T) {
	noLeaks(t)
	b := newPort(t, Identity{"c", "b"}, func(c *Config) { c.handshakeTimeout = time.Second }).echo()
	good := string(preface{Version, Raft, Identity{"c", "a"}, 7}.encode())
	for name, sent := range map[string]string{
		"nothing":        "",
		"HTTP":           "GET / HTTP/1.1\r\nHost: x\r\n\r\n",
		"half":           good[:len(good)/2],
		"no host":        string(preface{Version, Raft, Identity{"c", ""}, 7}.encode()),
		"control bytes":  string(preface{Version, Raft, Identity{"c\n", "a"}, 7}.encode()),
		"other purpose":  string(preface{Version, 77, Identity{"c", "a"}, 7}.encode()),
		"other version":  string(preface{Version + 9, Raft, Identity{"c", "a"}, 7}.encode()),
		"long lengths":   magic + "\x01\x01\xff" + strings.Repeat("\xff", 255),
		"trailing bytes": magic + "\x01\x01\x0d\x01c\x01a12345678x",
		"zeros":          strings.Repeat("\x00", 1<<16),
	} {
		t.Run(name, func(t *testing.T) {
			c, err := net.Dial("tcp", b.at())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			_, _ = io.WriteString(c, sent)
			_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
			got, err := io.ReadAll(c)
			if ne, ok := err.(net.Error); ok && ne.Timeout() {
				t.Fatal("it was not closed in time")
			}
			if a, err := readPrefaceReply(strings.NewReader(string(got))); err == nil && a.code == accepted {
				t.Errorf("it was accepted: %+v", a)
			}
		})
	}
	a := newPort(t, Identity{"c", "a"})
	eventually(t, "the port still works", func() bool { return dial(t, a, b, Raft) == nil })
}

// TestTooManyPending checks that idle connections from one address do not lock out other addresses.
func TestTooManyPending(t *testing.T) {
	noLeaks(t)
	b := newPort(t, Identity{"c", "b"}, func(c *Config) {
		c.handshakeTimeout = 2 * time.Second
		c.limits = limits{pending: 10, perIP: 4, open: 10}
	}).echo()

	var silent []net.Conn
	for range 20 {
		c, err := net.Dial("tcp", b.at())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		silent = append(silent, c)
	}

	eventually(t, "the port has logged that it closes connections", func() bool { return b.log.count("too many") == 1 })
	b.mu.Lock()
	pending := len(b.pending)
	b.mu.Unlock()
	if pending > 4 {
		t.Errorf("%d connections from one address are pending, want at most 4", pending)
	}

	// Connections from another address are accepted immediately.
	a := newPort(t, Identity{"c", "a"}, func(c *Config) {
		c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return (&net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}}).DialContext(ctx, "tcp", address)
		}
	})
	eventually(t, "a host with another address is accepted", func() bool { return dial(t, a, b, Raft) == nil })

	for _, c := range silent {
		_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
		if _, err := c.Read(make([]byte, 1)); err == nil {
			t.Error("a silent connection got an answer")
		} else if ne, ok := err.(net.Error); ok && ne.Timeout() {
			t.Fatal("a silent connection was not closed")
		}
	}
	eventually(t, "no connection counts as pending", func() bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return len(b.pending) == 0 && len(b.pendingPerIP) == 0
	})
}

// TestConnectionWithoutAccept checks that a connection is eventually closed if nothing calls
// Accept.
func TestConnectionWithoutAccept(t *testing.T) {
	noLeaks(t)
	b := newPort(t, Identity{"c", "b"}, func(c *Config) { c.handshakeTimeout = time.Second })
	b.Listen(Raft)
	a := newPort(t, Identity{"c", "a"})
	var c *Conn
	eventually(t, "the dialer is accepted", func() bool {
		var err error
		c, err = a.Dial(t.Context(), b.at(), Raft)
		return err == nil
	})
	_ = c.SetReadDeadline(time.Now().Add(30 * time.Second))
	if _, err := c.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("Read = %v, want io.EOF", err)
	}
}
