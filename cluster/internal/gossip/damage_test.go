package gossip

import (
	"bytes"
	"io"
	"iter"
	"log"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"
)

// tappedTransport is a real transport that records what its host sends. A test can also inject
// messages through it, without the risk of packet loss.
type tappedTransport struct {
	memberlist.Transport
	packets chan *memberlist.Packet
	streams chan net.Conn
	answers chan []byte // the response to the host's next dial of answeringAddress

	mu                       sync.Mutex
	sentPackets, sentStreams [][]byte
}

func startTapped(t *testing.T, ip, id string, keys [][]byte, join ...string) (*Gossip, *tappedTransport) {
	t.Helper()
	port, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{BindAddrs: []string{ip}, Logger: log.New(io.Discard, "", 0)})
	if err != nil {
		t.Fatal(err)
	}
	tap := &tappedTransport{Transport: port, packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), answers: make(chan []byte, 1)}
	bind := net.JoinHostPort(ip, strconv.Itoa(port.GetAutoBindPort()))
	g, err := Listen(Config{Bind: bind, Keys: keys, Transport: tap, Logger: slog.New(slog.DiscardHandler), Fast: true})
	if err != nil {
		t.Fatal(err)
	}
	go tap.forward(g.transport.closed)
	t.Cleanup(func() { g.Close() })
	if err := g.Start(HostDescription{ID: id, Cluster: "x"}, func() []string { return join }); err != nil {
		t.Fatal(err)
	}
	return g, tap
}

func (t *tappedTransport) forward(closed <-chan struct{}) {
	for {
		select {
		case p := <-t.Transport.PacketCh():
			t.packets <- p
		case c := <-t.Transport.StreamCh():
			t.streams <- tappedConn{c, t}
		case <-closed:
			return
		}
	}
}

func (t *tappedTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *tappedTransport) StreamCh() <-chan net.Conn           { return t.streams }

func (t *tappedTransport) WriteTo(b []byte, address string) (time.Time, error) {
	t.record(&t.sentPackets, b)
	// an address from a damaged message
	if host, _, _ := net.SplitHostPort(address); !net.ParseIP(host).IsLoopback() {
		return time.Now(), nil
	}
	return t.Transport.WriteTo(b, address)
}

func (t *tappedTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	if address == answeringAddress {
		return newSender(<-t.answers), nil
	}
	if host, _, _ := net.SplitHostPort(address); !net.ParseIP(host).IsLoopback() {
		return nil, net.ErrClosed
	}
	c, err := t.Transport.DialTimeout(address, timeout)
	return tappedConn{c, t}, err
}

const answeringAddress = "127.0.11.99:1"

// record adds the message b to list. It keeps only one message of each length.
func (t *tappedTransport) record(list *[][]byte, b []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !slices.ContainsFunc(*list, func(x []byte) bool { return len(x) == len(b) }) {
		*list = append(*list, bytes.Clone(b))
	}
}

func (t *tappedTransport) sent() (packets, streams [][]byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sentPackets, t.sentStreams
}

type tappedConn struct {
	net.Conn
	tap *tappedTransport
}

func (c tappedConn) Write(b []byte) (int, error) {
	c.tap.record(&c.tap.sentStreams, b)
	return c.Conn.Write(b)
}

// sender is a fake connection whose peer sends one message and discards what it receives.
type sender struct {
	net.Conn
	message io.Reader
	close   func()
	closed  chan struct{}
}

func newSender(message []byte) *sender {
	c, _ := net.Pipe()
	closed := make(chan struct{})
	return &sender{Conn: c, message: bytes.NewReader(message), closed: closed, close: sync.OnceFunc(func() { close(closed) })}
}

func (s *sender) Read(b []byte) (int, error)  { return s.message.Read(b) }
func (s *sender) Write(b []byte) (int, error) { return len(b), nil }
func (s *sender) Close() error                { s.close(); return nil }

// damaged yields every truncation of each message, and every variant with one bit flipped.
func damaged(messages [][]byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for _, m := range messages {
			for bit := range 8 * len(m) {
				b := bytes.Clone(m)
				if b[bit/8] ^= 1 << (bit % 8); !yield(b) || (bit%8 == 0 && !yield(bytes.Clone(m[:bit/8]))) {
					return
				}
			}
		}
	}
}

// TestDamagedMessagesCostOnlyThemselves checks that a host survives corrupt gossip messages. It
// replays recorded messages many times, each time with a different truncation or a different bit
// flipped. Without encryption, some corrupt messages are accepted, so the test requires only that
// the host keeps running.
func TestDamagedMessagesCostOnlyThemselves(t *testing.T) {
	for name, keys := range map[string][][]byte{"key": {bytes.Repeat([]byte{1}, 32)}, "no key": nil} {
		t.Run(name, func(t *testing.T) {
			a, port := startTapped(t, "127.0.11.60", "a", keys)
			b, tap := startTapped(t, "127.0.11.61", "b", keys, a.Addr())
			waitForMembers(t, a, map[string]string{"b": "x"})
			c, _ := startTapped(t, "127.0.11.62", "c", keys, b.Addr())
			waitForMembers(t, a, map[string]string{"b": "x", "c": "x"})
			c.Leave()
			waitForMembers(t, a, map[string]string{"b": "x"})
			if err := b.UpdateSelf(HostDescription{ID: "b", Cluster: "x", Name: "two"}); err != nil {
				t.Fatal(err)
			}
			if err := b.join(a.Addr()); err != nil {
				t.Fatal(err)
			}

			packets, streams := tap.sent()
			if len(packets) < 2 || len(streams) < 2 {
				t.Fatalf("only %d packets and %d messages on connections were recorded", len(packets), len(streams))
			}

			from, _ := net.ResolveUDPAddr("udp", b.Addr())
			for packet := range damaged(packets) {
				port.packets <- &memberlist.Packet{Buf: packet, From: from, Timestamp: time.Now()}
			}
			for message := range damaged(streams) {
				request := newSender(message)
				port.streams <- request
				<-request.closed
				port.answers <- message
				if err := a.join(answeringAddress); err == nil && keys != nil {
					t.Fatalf("the answer %x was accepted", message)
				}
			}
			if keys != nil {
				waitForMembers(t, a, map[string]string{"b": "x"})
			}
		})
	}
}

// TestMemberCannotListKeys checks that during a key rotation, a member that has only the old gossip
// key cannot obtain the new one by asking another host to list its keys.
func TestMemberCannotListKeys(t *testing.T) {
	old, next := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	a, _ := startTapped(t, "127.0.11.60", "a", [][]byte{old, next})
	c := serf.DefaultConfig()
	c.NodeName, c.LogOutput, c.QueryTimeoutMult = "asker", io.Discard, 20
	m := c.MemberlistConfig
	m.BindAddr, m.BindPort, m.SecretKey, m.LogOutput, m.GossipInterval = "127.0.11.61", 0, old, io.Discard, 50*time.Millisecond
	asker, err := serf.Create(c)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = asker.Shutdown() }()
	if _, err := asker.Join([]string{a.Addr()}, true); err != nil {
		t.Fatal(err)
	}
	if answers, _ := asker.KeyManager().ListKeys(); answers.NumNodes != 2 || answers.NumResp != 1 || len(answers.Keys) != 1 {
		t.Errorf("ListKeys = %+v, want a response from the requesting host only", answers)
	}
}
