package simnet

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	minRetransmit      = 200 * time.Millisecond
	defaultUserTimeout = 10 * time.Second // TCP_USER_TIMEOUT, as set by package wire
)

// conn is one end of a simulated TCP connection. Its fields are guarded by Network.mu.
type conn struct {
	process *Process
	peer    *conn
	changed *sync.Cond

	received []byte
	isAtEOF  bool  // the peer has closed; no data follows received
	broken   error // set once the connection has been reset or has timed out
	isClosed bool

	unsent      []byte
	isSending   bool      // a timer is scheduled to call transmit
	lostUntil   time.Time // outgoing packets are dropped until this time
	userTimeout time.Duration
	number      int // in order of creation

	deadline time.Time // read deadline
	timer    *time.Timer
}

func (c *conn) Read(b []byte) (int, error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	for {
		switch {
		case c.isClosed:
			return 0, net.ErrClosed
		case !c.deadline.IsZero() && !time.Now().Before(c.deadline):
			return 0, os.ErrDeadlineExceeded
		case c.broken != nil:
			return 0, c.broken
		case len(c.received) > 0:
			n := copy(b, c.received)
			c.received = c.received[n:]
			return n, nil
		case c.isAtEOF:
			return 0, io.EOF
		}
		c.changed.Wait()
	}
}

func (c *conn) Write(b []byte) (int, error) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	switch {
	case c.isClosed:
		return 0, net.ErrClosed
	case c.broken != nil:
		return 0, c.broken
	}
	if loss := c.process.network.loss; loss != nil && len(b) > 0 {
		if d := loss(c.process.ip, c.peer.process.ip, b); d > 0 {
			c.lostUntil = time.Now().Add(d)
		}
	}
	c.unsent = append(c.unsent, b...)
	c.startSending()
	return len(b), nil
}

func (c *conn) startSending() {
	if !c.isSending {
		c.isSending = true
		c.transmitAfter(c.process.network.delay(c.process.ip, c.peer.process.ip), time.Now())
	}
}

func (c *conn) transmitAfter(pause time.Duration, began time.Time) {
	time.AfterFunc(pause, func() {
		c.changed.L.Lock()
		defer c.changed.L.Unlock()
		switch {
		case c.broken != nil, c.transmit():
		case time.Since(began) >= c.userTimeout:
			c.abort(syscall.ETIMEDOUT)
		default:
			c.transmitAfter(min(max(2*pause, minRetransmit), c.userTimeout-time.Since(began)), began)
		}
	})
}

// transmit tries to deliver the unsent data to the peer. It reports whether the peer's machine
// responded, with either an acknowledgement or a reset.
func (c *conn) transmit() bool {
	n, to := c.process.network, c.peer
	if !n.reaches(c.process.ip, to.process.ip) || time.Now().Before(c.lostUntil) {
		return false
	}
	if n.forgotten[c] || !n.fits(c.process.ip, to.process.ip, len(c.unsent)) {
		return false
	}
	if to.broken != nil || (to.isClosed && len(c.unsent) > 0) {
		if !n.reaches(to.process.ip, c.process.ip) {
			return false
		}
		c.abort(syscall.ECONNRESET)
		return true
	}

	to.received, to.isAtEOF = append(to.received, c.unsent...), c.isClosed
	c.unsent, c.isSending = c.unsent[:0], false
	if c.isClosed {
		delete(c.process.conns, c)
	}
	to.changed.Broadcast()
	return true
}

// abort breaks this end of the connection without notifying the peer.
func (c *conn) abort(reason error) {
	c.broken = reason
	delete(c.process.conns, c)
	c.changed.Broadcast()
}

func (c *conn) Close() error {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	c.close()
	return nil
}

func (c *conn) close() {
	if !c.isClosed {
		c.isClosed = true
		c.startSending()
		c.changed.Broadcast()
	}
}

// SetUserTimeout sets how long sent data may stay unacknowledged, like TCP_USER_TIMEOUT.
func (c *conn) SetUserTimeout(timeout time.Duration) {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	c.userTimeout = timeout
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.changed.L.Lock()
	defer c.changed.L.Unlock()
	if c.deadline = t; c.timer != nil {
		c.timer.Stop()
	}
	if !t.IsZero() {
		c.timer = time.AfterFunc(time.Until(t), func() {
			c.changed.L.Lock()
			defer c.changed.L.Unlock()
			c.changed.Broadcast()
		})
	}
	return nil
}

func (c *conn) SetDeadline(t time.Time) error    { return c.SetReadDeadline(t) }
func (c *conn) SetWriteDeadline(time.Time) error { return nil }
func (c *conn) LocalAddr() net.Addr              { return &net.TCPAddr{IP: net.ParseIP(c.process.ip)} }
func (c *conn) RemoteAddr() net.Addr             { return c.peer.LocalAddr() }
