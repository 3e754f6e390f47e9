package socket

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"
)

// Name is the name of the socket in the data directory.
const Name = "daemon.sock"

// ErrNoDaemon means that no daemon is listening in the data directory.
var ErrNoDaemon = errors.New("no daemon is listening there")

// address returns the address of the socket in dir. A socket path is limited to 107 bytes and dir
// may be longer, so the address goes through /proc/self/fd and an open descriptor for the
// directory. The caller must close that file after using the address.
func address(dir string) (a *net.UnixAddr, open *os.File, err error) {
	open, err = os.Open(dir)
	if err != nil {
		return nil, nil, err
	}
	return &net.UnixAddr{Name: fmt.Sprintf("/proc/self/fd/%d/%s", open.Fd(), Name), Net: "unix"}, open, nil
}

// Listener accepts connections to the daemon.
type Listener struct{ listener *net.UnixListener }

// Listen creates the socket in dir, replacing any existing one. The caller must have locked the
// directory, or have taken over from the daemon that locked it, so that no other daemon can still
// be using the old socket.
func Listen(dir string) (*Listener, error) {
	if err := os.Remove(filepath.Join(dir, Name)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	a, open, err := address(dir)
	if err != nil {
		return nil, err
	}
	defer open.Close()
	l, err := net.ListenUnix("unix", a)
	if err != nil {
		return nil, fmt.Errorf("make the socket in %s: %w", dir, err)
	}
	l.SetUnlinkOnClose(false)
	return &Listener{l}, nil
}

// acceptRetryDelay is how long Accept waits after a failure.
const acceptRetryDelay = 100 * time.Millisecond

// Accept returns the next connection from root or from this process's user. It closes connections
// from anyone else. It retries after a failure, such as running out of file descriptors, so it
// returns an error only once the listener is closed.
func (l *Listener) Accept() (*Conn, error) {
	for {
		u, err := l.listener.AcceptUnix()
		if errors.Is(err, net.ErrClosed) {
			return nil, err
		}
		if err != nil {
			time.Sleep(acceptRetryDelay) // there is no event for a descriptor becoming available
			continue
		}
		c, err := newConn(u)
		isTrusted := err == nil && (c.peer.Uid == 0 || int(c.peer.Uid) == os.Geteuid())
		if !isTrusted {
			u.Close()
			continue
		}
		return c, nil
	}
}

// Close stops listening. It leaves the socket file in place, for the next daemon to replace.
func (l *Listener) Close() error { return l.listener.Close() }

// Dial connects to the daemon that uses a data directory. It returns ErrNoDaemon if there is none.
func Dial(dir string) (*Conn, error) {
	a, open, err := address(dir)
	if errors.Is(err, os.ErrNotExist) {
		return nil, ErrNoDaemon
	}
	if err != nil {
		return nil, err
	}
	defer open.Close()
	u, err := net.DialUnix("unix", nil, a)
	if errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ECONNREFUSED) {
		return nil, ErrNoDaemon
	}
	if err != nil {
		return nil, err
	}
	return newConn(u)
}
