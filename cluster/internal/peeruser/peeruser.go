// Package peeruser asks the kernel which user has the other end of a TCP connection. A daemon
// without certificates has no other way to tell its hosts from the programs of other users.
//
// The answer is the user that created or accepted the socket. So a proxy counts as the user that
// runs it. Only sockets in this network namespace have an answer.
package peeruser

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"time"
)

// UntrustedPeerError is the error for a connection whose other end belongs neither to the user of this
// process nor to root.
type UntrustedPeerError struct {
	UID      uint32
	IsRemote bool // the other end is outside this network namespace, so UID is not known
}

// Error returns the reason and the remedy, for the log of this host. "It" is the other end.
func (s *UntrustedPeerError) Error() string {
	if s.IsRemote {
		return "it is not on this machine, and this host has no certificates: " + remedy
	}
	return fmt.Sprintf("it runs as user %d, and a daemon without certificates talks only to its own user (%d) and root: %s",
		s.UID, os.Geteuid(), remedy)
}

// MessageForPeer returns the reason and the remedy, for the stranger. "It" is this host.
func (s *UntrustedPeerError) MessageForPeer() string {
	return fmt.Sprintf("it runs as user %d, and a daemon without certificates talks only to its own user and root: %s",
		os.Geteuid(), remedy)
}

const remedy = "run all hosts as one user, give them certificates (lockfs cert), or start them with --insecure"

// ErrClosed is the error for a connection whose other end is not open. The kernel shows such a
// socket as root's, whichever user had it.
var ErrClosed = errors.New("it closed the connection")

// errNotAccepted is the error for a connection that waits in the queue of a listener. Its other end
// has no user yet.
var errNotAccepted = errors.New("it does not accept the connection")

// CheckAccepted returns nil if the other end of a connection that this process has accepted belongs
// to the user of this process or to root. It does not block. Its error is a *Stranger, ErrClosed,
// or says why the kernel cannot be asked.
func CheckAccepted(c net.Conn) error {
	local, remote := addressOf(c.LocalAddr()), addressOf(c.RemoteAddr())
	s, err := findSocket(remote, local)
	switch {
	case errors.Is(err, errNoSocket) && remote.Addr().IsLoopback():
		return ErrClosed
	case errors.Is(err, errNoSocket):
		return &UntrustedPeerError{IsRemote: true}
	case err != nil:
		return fmt.Errorf("cannot tell which user it is (certificates or --insecure make this check unnecessary): %w", err)
	case s.state == stateSynReceived, s.state == stateEstablished && s.inode == 0:
		return errNotAccepted
	case s.state != stateEstablished:
		return ErrClosed
	case s.uid != 0 && s.uid != uint32(os.Geteuid()):
		return &UntrustedPeerError{UID: s.uid}
	}
	return nil
}

// The pause between two looks at a connection that is not accepted yet.
const (
	minPause = 100 * time.Microsecond
	maxPause = 50 * time.Millisecond
)

// CheckDialed is CheckAccepted for a connection that this process has dialed. It waits until the
// other side has accepted the connection, or ctx ends. The kernel has no event for that, so it
// polls.
func CheckDialed(ctx context.Context, c net.Conn) error {
	for pause := minPause; ; pause = min(2*pause, maxPause) {
		err := CheckAccepted(c)
		if !errors.Is(err, errNotAccepted) {
			return err
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return fmt.Errorf("no answer: %w", context.Cause(ctx))
		}
	}
}

// addressOf returns an address as the kernel's tables have it. It is the zero value, which matches
// no socket, if a is not a TCP address.
func addressOf(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	address := tcp.AddrPort()
	return netip.AddrPortFrom(address.Addr().Unmap().WithZone(""), address.Port())
}
