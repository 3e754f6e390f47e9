package gossip

import (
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
	// strangers that are being told of their refusal; more are only closed
	maxRefusals    = 16
	refusalTimeout = time.Second // how long a stranger has to read the reason
	refusalBytes   = 64 << 10    // how much it may send in that time
)

// refusedPrefix begins the text of a refused connection, on both sides. memberlist passes errors on
// as text only.
const refusedPrefix = "refused: "

// ownUserTransport is a transport whose TCP connections lead only to processes of this user and of
// root. UDP packets have no owner that could be checked.
type ownUserTransport struct {
	memberlist.Transport
	log        *ratelog.Log
	streams    chan net.Conn // the accepted connections that have passed the check
	refusals   chan struct{} // has a value for each stranger that is being told
	closing    chan struct{} // closed when Shutdown begins
	closed     chan struct{} // closed when the inner transport accepts no more connections
	shutdown   func() error
	goroutines sync.WaitGroup
}

func newOwnUserTransport(inner memberlist.Transport, log *ratelog.Log) *ownUserTransport {
	t := &ownUserTransport{
		Transport: inner, log: log, streams: make(chan net.Conn), refusals: make(chan struct{}, maxRefusals),
		closing: make(chan struct{}), closed: make(chan struct{}),
	}
	t.shutdown = sync.OnceValue(func() error {
		close(t.closing)
		err := inner.Shutdown()
		close(t.closed)
		t.goroutines.Wait()
		return err
	})
	t.goroutines.Go(t.checkStreams)
	return t
}

func (t *ownUserTransport) StreamCh() <-chan net.Conn { return t.streams }
func (t *ownUserTransport) Shutdown() error           { return t.shutdown() }

func (t *ownUserTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := t.Transport.DialTimeout(address, timeout)
	if err != nil {
		return nil, err
	}
	if err := peeruser.CheckDialed(ctx, c); err != nil {
		_ = c.Close() // it was not used
		if stranger, ok := errors.AsType[*peeruser.Stranger](err); ok {
			return nil, errors.New(refusedPrefix + stranger.Error())
		}
		return nil, err
	}
	return c, nil
}

// checkStreams is the goroutine that checks the connections of the inner transport.
func (t *ownUserTransport) checkStreams() {
	for {
		select {
		case c := <-t.Transport.StreamCh():
			if err := peeruser.CheckAccepted(c); err != nil {
				t.refuse(c, err)
				continue
			}
			select {
			case t.streams <- c:
			case <-t.closing:
				_ = c.Close() // it was not used
			}
		case <-t.closed:
			return
		}
	}
}

// refuse closes a connection that has failed the check. A stranger is told the reason first.
func (t *ownUserTransport) refuse(c net.Conn, reason error) {
	if !errors.Is(reason, peeruser.ErrClosed) {
		t.log.Warn("stranger", "a gossip connection is refused: "+reason.Error(), "from", c.RemoteAddr())
	}
	stranger, ok := errors.AsType[*peeruser.Stranger](reason)
	if !ok || len(t.refusals) == cap(t.refusals) {
		_ = c.Close()
		return
	}
	t.refusals <- struct{}{}
	t.goroutines.Go(func() {
		// The stranger may be gone, so errors mean nothing. The connection stays open until the
		// stranger hangs up, since it checks the user of this end before it reads.
		_ = c.SetDeadline(time.Now().Add(refusalTimeout))
		_, _ = c.Write(encodeRemoteError(refusedPrefix + stranger.Answer()))
		_, _ = io.CopyN(io.Discard, c, refusalBytes)
		_ = c.Close()
		<-t.refusals
	})
}

// encodeRemoteError returns the message by which memberlist answers a request with an error: its
// type, and the MessagePack map {"Error": text}.
func encodeRemoteError(text string) []byte {
	const errMsg, mapOfOne, stringOfFive, string16 = 13, 0x81, 0xa5, 0xda
	b := append([]byte{errMsg, mapOfOne, stringOfFive}, "Error"...)
	b = binary.BigEndian.AppendUint16(append(b, string16), uint16(len(text)))
	return append(b, text...)
}
