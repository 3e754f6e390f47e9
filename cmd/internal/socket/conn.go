package socket

import (
	"bytes"
	"encoding/gob"
	"errors"
	"net"
	"time"

	"golang.org/x/sys/unix"
)

// Conn is a connection between a daemon and another process. One goroutine at a time may send, and
// one may receive.
type Conn struct {
	socket  *net.UnixConn
	peer    *unix.Ucred
	out     bytes.Buffer
	encoder *gob.Encoder
	decoder *gob.Decoder
	files   []int // descriptors that were received and not taken yet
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

// PeerPID returns the process at the other end, 0 if it is in another PID namespace.
func (c *Conn) PeerPID() int { return int(c.peer.Pid) }

// SetDeadline bounds all later calls. The zero time is no bound.
func (c *Conn) SetDeadline(t time.Time) error { return c.socket.SetDeadline(t) }

// Close ends the connection, and closes files that were received and not taken.
func (c *Conn) Close() error {
	for _, fd := range c.files {
		_ = unix.Close(fd)
	}
	c.files = nil
	return c.socket.Close()
}

// Send sends a value, with open files if there are any: at most 200.
func (c *Conn) Send(value any, files ...int) error {
	if err := c.encoder.Encode(value); err != nil {
		return err
	}
	if len(files) > 0 { // they go with the first byte, so the receiver has them before the value
		if _, _, err := c.socket.WriteMsgUnix(c.out.Next(1), unix.UnixRights(files...), nil); err != nil {
			return err
		}
	}
	return c.Flush()
}

// maxQueued is the number of bytes from which queued values are sent.
const maxQueued = 64 << 10

// Queue sends a value together with later ones, at the latest by the next Send or Flush.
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

// Receive receives a value.
func (c *Conn) Receive(value any) error { return c.decoder.Decode(value) }

// TakeFiles returns the descriptors of the files that came with the values so far. The caller
// closes them.
func (c *Conn) TakeFiles() []int {
	files := c.files
	c.files = nil
	return files
}

// fileReader reads from a connection and keeps the open files that come with the data.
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

// errClosed says that the other process has ended or closed the connection.
var errClosed = errors.New("the other process closed the connection")
