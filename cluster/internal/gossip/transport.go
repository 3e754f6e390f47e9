package gossip

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/lockfs/lockfs/cluster/internal/peeruser"
	"github.com/lockfs/lockfs/cluster/internal/ratelog"
)

const (
	// maxRefusals limits how many untrusted connections can be sent an error message at the same
	// time. Any further ones are closed without an explanation.
	maxRefusals    = 16
	refusalTimeout = time.Second // how long a refused peer has to read the reason
	refusalBytes   = 64 << 10    // how much it may send in that time
)

// refusedPrefix starts the error text of a refused connection, on both sides of the connection. We
// recognize such errors by this prefix, because memberlist passes on only their text.
const refusedPrefix = "refused: "

// checkedTransport wraps a memberlist transport, and keeps the following from reaching memberlist:
//
//   - Any traffic, until open is called.
//   - Encrypted messages with encryption version 0. No host sends them, but the version is not
//     authenticated, so a single flipped bit can produce one. memberlist then strips padding that
//     is not there, and panics.
//   - If ownUserOnly is set, TCP connections whose peer is not a process of this user or of root.
//     UDP packets have no owner that could be checked.
type checkedTransport struct {
	memberlist.Transport
	isEncrypted, ownUserOnly bool

	log        *ratelog.Log
	packets    chan *memberlist.Packet // packets that passed the check
	streams    chan net.Conn           // accepted connections that passed the check
	refusals   chan struct{}           // semaphore that enforces maxRefusals
	opened     chan struct{}
	closing    chan struct{} // closed when Shutdown starts
	closed     chan struct{} // closed once the inner transport has shut down
	shutdown   func() error
	goroutines sync.WaitGroup
}

func newCheckedTransport(inner memberlist.Transport, c Config, log *ratelog.Log) *checkedTransport {
	t := &checkedTransport{
		Transport: inner, isEncrypted: len(c.Keys) > 0, ownUserOnly: c.OwnUserOnly && c.Transport == nil, log: log,
		packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), refusals: make(chan struct{}, maxRefusals),
		opened: make(chan struct{}), closing: make(chan struct{}), closed: make(chan struct{}),
	}
	t.shutdown = sync.OnceValue(func() error {
		close(t.closing)
		err := inner.Shutdown()
		close(t.closed)
		t.goroutines.Wait()
		return err
	})
	t.goroutines.Go(t.checkPackets)
	t.goroutines.Go(t.checkStreams)
	return t
}

func (t *checkedTransport) open()                               { close(t.opened) }
func (t *checkedTransport) PacketCh() <-chan *memberlist.Packet { return t.packets }
func (t *checkedTransport) StreamCh() <-chan net.Conn           { return t.streams }
func (t *checkedTransport) Shutdown() error                     { return t.shutdown() }

func (t *checkedTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := t.Transport.DialTimeout(address, timeout)
	if err != nil {
		return nil, err
	}
	if t.ownUserOnly {
		err = peeruser.CheckDialed(ctx, c)
	}
	if err != nil {
		_ = c.Close() // it was not used
		if stranger, ok := errors.AsType[*peeruser.UntrustedPeerError](err); ok {
			return nil, errors.New(refusedPrefix + stranger.Error())
		}
		return nil, err
	}
	return &checkedStream{Conn: c}, nil
}

// awaitOpen waits until the transport is open, or is shut down.
func (t *checkedTransport) awaitOpen() {
	select {
	case <-t.opened:
	case <-t.closing:
	}
}

// checkPackets is the goroutine that filters the inner transport's incoming UDP packets before
// memberlist sees them.
func (t *checkedTransport) checkPackets() {
	for t.awaitOpen(); ; {
		select {
		case p := <-t.Transport.PacketCh():
			if t.isEncrypted && bytes.HasPrefix(p.Buf, []byte{paddedVersion}) {
				continue
			}
			select {
			case t.packets <- p:
			case <-t.closing:
			}
		case <-t.closed:
			return
		}
	}
}

// checkStreams is the goroutine that filters the inner transport's incoming TCP connections before
// memberlist sees them.
func (t *checkedTransport) checkStreams() {
	for t.awaitOpen(); ; {
		select {
		case c := <-t.Transport.StreamCh():
			if t.ownUserOnly {
				if err := peeruser.CheckAccepted(c); err != nil {
					t.refuse(c, err)
					continue
				}
			}
			select {
			case t.streams <- &checkedStream{Conn: c}:
			case <-t.closing:
				_ = c.Close() // it was not used
			}
		case <-t.closed:
			return
		}
	}
}

// These constants describe where an encrypted message stores its encryption version. In a packet,
// the version is the first byte. A TCP connection carries one message in each direction. That
// message starts with a type byte (encryptedMessage), then a four-byte length, and then the
// version.
const (
	paddedVersion    = 0
	encryptedMessage = 10
	versionOffset    = 5
)

// checkedStream is a connection whose Read fails if the message has encryption version 0
// (paddedVersion), which would make memberlist panic.
type checkedStream struct {
	net.Conn
	head []byte // the first bytes read, up to and including the version
}

func (c *checkedStream) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.head = append(c.head, b[:min(n, versionOffset+1-len(c.head))]...)
	if len(c.head) > versionOffset && c.head[0] == encryptedMessage && c.head[versionOffset] == paddedVersion {
		return 0, errors.New("the message is damaged")
	}
	return n, err
}

// refuse closes a connection because the peer is not known to run as a trusted user. A peer that
// runs as an untrusted user is first told why. If the peer's user could not be determined, refuse
// sends nothing.
func (t *checkedTransport) refuse(c net.Conn, reason error) {
	if !errors.Is(reason, peeruser.ErrClosed) {
		t.log.Warn("stranger", "a gossip connection is refused: "+reason.Error(), "from", c.RemoteAddr())
	}

	stranger, ok := errors.AsType[*peeruser.UntrustedPeerError](reason)
	if !ok || len(t.refusals) == cap(t.refusals) {
		_ = c.Close()
		return
	}

	t.refusals <- struct{}{}
	t.goroutines.Go(func() {
		// Errors are ignored, because the peer may be gone. Keep the connection open until the peer
		// hangs up, because it checks which user owns our end before it reads.
		_ = c.SetDeadline(time.Now().Add(refusalTimeout))
		_, _ = c.Write(encodeRemoteError(refusedPrefix + stranger.MessageForPeer()))
		_, _ = io.CopyN(io.Discard, c, refusalBytes)
		_ = c.Close()
		<-t.refusals
	})
}

// encodeRemoteError encodes a memberlist error response: the message type, followed by the
// MessagePack map {"Error": text}.
func encodeRemoteError(text string) []byte {
	const errMsg, mapOfOne, stringOfFive, string16 = 13, 0x81, 0xa5, 0xda
	b := append([]byte{errMsg, mapOfOne, stringOfFive}, "Error"...)
	b = binary.BigEndian.AppendUint16(append(b, string16), uint16(len(text)))
	return append(b, text...)
}
