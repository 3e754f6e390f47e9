package wire

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// progressConn is a TCP connection whose deadlines are extended as long as data is being
// transferred.
//
// Raft gives every message the same timeout regardless of its size, so a large one would never get
// through a slow link, however often it was resent. Here the timeout counts from the last
// acknowledgement by the peer's kernel instead.
//
// A host that is down acknowledges nothing, so it is detected as quickly as with a plain deadline.
// If only its daemon is stopped, its kernel keeps responding, and detection takes userTimeout.
type progressConn struct {
	net.Conn
	// The read and write timeouts, as time.Duration values. They are computed whenever the caller
	// sets a deadline.
	readTimeout, writeTimeout atomic.Int64
}

func (c *progressConn) SetDeadline(t time.Time) error {
	left := int64(time.Until(t))
	c.readTimeout.Store(left)
	c.writeTimeout.Store(left)
	return c.Conn.SetDeadline(t)
}

func (c *progressConn) SetReadDeadline(t time.Time) error {
	c.readTimeout.Store(int64(time.Until(t)))
	return c.Conn.SetReadDeadline(t)
}

func (c *progressConn) SetWriteDeadline(t time.Time) error {
	c.writeTimeout.Store(int64(time.Until(t)))
	return c.Conn.SetWriteDeadline(t)
}

func (c *progressConn) Read(b []byte) (int, error) {
	for {
		n, err := c.Conn.Read(b)
		if n > 0 || !c.extendDeadline(err, &c.readTimeout, c.Conn.SetReadDeadline) {
			return n, err
		}
	}
}

func (c *progressConn) Write(b []byte) (written int, err error) {
	for {
		n, err := c.Conn.Write(b[written:])
		written += n
		if !c.extendDeadline(err, &c.writeTimeout, c.Conn.SetWriteDeadline) {
			return written, err
		}
	}
}

// extendDeadline reports whether a read or write that failed with err should be retried, and sets a
// new deadline if so. That is the case if the old deadline expired, but the peer's last TCP
// acknowledgement is less than one timeout old.
func (c *progressConn) extendDeadline(err error, timeout *atomic.Int64, set func(time.Time) error) bool {
	if err == nil || !errors.Is(err, os.ErrDeadlineExceeded) {
		return false
	}
	left := time.Duration(timeout.Load()) - c.sinceLastAck()
	return left > 0 && set(time.Now().Add(left)) == nil
}

// sinceLastAck returns the time since the other host's kernel last acknowledged data, or a very
// long time if that is not known.
func (c *progressConn) sinceLastAck() time.Duration {
	const unknown = 1 << 62
	s, ok := c.Conn.(syscall.Conn)
	if !ok {
		return unknown
	}
	rc, err := s.SyscallConn()
	if err != nil {
		return unknown
	}
	var info *unix.TCPInfo
	if rc.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }) != nil || err != nil {
		return unknown
	}
	return time.Duration(info.Last_ack_recv) * time.Millisecond
}
