package socket

import (
	"bytes"
	"encoding/gob"
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Conn is a connection between a daemon and another process. One goroutine may send while another
// receives, but neither direction is safe for concurrent use.
type Conn struct {
	socket  *net.UnixConn
	peer    *unix.Ucred
	out     bytes.Buffer
	encoder *gob.Encoder
	decoder *gob.Decoder
	files   []int // descriptors received but not yet claimed by TakeFiles
}

func newConn(u *net.UnixConn) (*Conn, error) {
	c := &Conn{socket: u}
	raw, err := u.SyscallConn()
	if err != nil {
		return nil, err
	}
	var credErr error
	err = raw.Control(func(fd uintptr) { c.peer, credErr = unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED) })
	if err := errors.Join(err, credErr); err != nil {
		return nil, err
	}
	c.encoder, c.decoder = gob.NewEncoder(&c.out), gob.NewDecoder(fileReader{c})
	return c, nil
}

// PeerPID returns the PID of the peer process, or 0 if it is not visible in this PID namespace.
func (c *Conn) PeerPID() int { return int(c.peer.Pid) }

// SetDeadline sets the deadline for all sends and receives. The zero time means no deadline.
func (c *Conn) SetDeadline(t time.Time) error { return c.socket.SetDeadline(t) }

// Close closes the connection, and any received descriptors that TakeFiles has not returned.
func (c *Conn) Close() error {
	for _, fd := range c.files {
		_ = unix.Close(fd)
	}
	c.files = nil
	return c.socket.Close()
}

// Send sends a value, along with up to 200 file descriptors.
func (c *Conn) Send(value any, files ...int) error {
	if err := c.encoder.Encode(value); err != nil {
		return err
	}
	if len(files) > 0 { // attached to the first byte, so that they arrive before the value
		if _, _, err := c.socket.WriteMsgUnix(c.out.Next(1), unix.UnixRights(files...), nil); err != nil {
			return err
		}
	}
	return c.Flush()
}

// maxQueued is the buffer size, in bytes, at which Queue flushes.
const maxQueued = 64 << 10

// Queue buffers a value, to be sent no later than the next Send or Flush.
func (c *Conn) Queue(value any) error {
	if err := c.encoder.Encode(value); err != nil || c.out.Len() < maxQueued {
		return err
	}
	return c.Flush()
}

// Flush sends the queued values.
func (c *Conn) Flush() error {
	_, err := c.out.WriteTo(c.socket)
	return err
}

// Receive decodes the next message into value, which must be a pointer.
func (c *Conn) Receive(value any) error { return c.decoder.Decode(value) }

// TakeFiles returns the file descriptors received so far. The caller must close them.
func (c *Conn) TakeFiles() []int {
	files := c.files
	c.files = nil
	return files
}

// A fileReader reads from a connection, and collects any file descriptors that arrive with the
// data.
type fileReader struct{ *Conn }

func (r fileReader) Read(p []byte) (int, error) {
	rights := make([]byte, unix.CmsgSpace(200*4))
	n, m, _, _, err := r.socket.ReadMsgUnix(p, rights)
	n = max(n, 0) // it is -1 after an error
	if m > 0 {
		messages, parseErr := unix.ParseSocketControlMessage(rights[:m])
		for i := range messages {
			fds, rightsErr := unix.ParseUnixRights(&messages[i])
			parseErr = errors.Join(parseErr, rightsErr)
			r.files = append(r.files, fds...)
		}
		err = errors.Join(err, parseErr)
	}
	if err != nil {
		return n, err
	}
	if n == 0 && len(p) > 0 {
		return 0, errClosed
	}
	return n, nil
}

// errClosed means that the peer has exited or closed the connection.
var errClosed = errors.New("the other process closed the connection")
