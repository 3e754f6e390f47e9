// Package peeruser asks the kernel which user owns the other end of a local TCP connection. A
// daemon without certificates has no other way to distinguish cluster members from other users'
// programs.
//
// The owner is the user that created or accepted the socket, so a proxy counts as the user that
// runs it. Only sockets in the current network namespace can be identified.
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

// UntrustedPeerError is returned for a connection whose other end belongs neither to this process's
// user nor to root.
type UntrustedPeerError struct {
	UID      uint32
	IsRemote bool // the peer is outside this network namespace, so UID is unknown
}

// Error explains why the peer is not trusted and how to fix that. The text is worded for this
// host's log; see MessageForPeer for the text to send to the peer.
func (s *UntrustedPeerError) Error() string {
	if s.IsRemote {
		return "it is not on this machine, and this host has no certificates: " +
			"start this host with its --config file, --secret-file or certificates, or with --insecure if the other hosts use that"
	}
	return fmt.Sprintf("it runs as user %d, and a daemon without certificates talks only to its own user (%d) and root: %s",
		s.UID, os.Geteuid(), remedy)
}

// MessageForPeer explains why this host refused the peer's connection and how to fix that. Unlike
// the text of Error, it is worded from the peer's point of view.
func (s *UntrustedPeerError) MessageForPeer() string {
	return fmt.Sprintf("it runs as user %d, and a daemon without certificates talks only to its own user and root: %s",
		os.Geteuid(), remedy)
}

const remedy = "run all hosts as one user, give them certificates (lockfs cert), or start them with --insecure"

// ErrClosed is returned if the other end of the connection is no longer open. The peer's user
// cannot be checked then, because the kernel reports every closed socket as owned by root.
var ErrClosed = errors.New("it closed the connection")

// errNotAccepted is returned if the peer has not yet accepted a dialed connection. The peer's user
// cannot be checked then, because no process owns a socket until it is accepted.
var errNotAccepted = errors.New("it does not accept the connection")

// CheckAccepted returns nil if the other end of an accepted connection belongs to this process's
// user or to root. Otherwise it returns an *UntrustedPeerError, ErrClosed, or an error that
// explains why the owner is unknown. It does not block.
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

// The range of delays between polls of a connection that has not been accepted yet.
const (
	minPause = 100 * time.Microsecond
	maxPause = 50 * time.Millisecond
)

// CheckDialed checks that the other end of a dialed connection belongs to this process's user or to
// root. If not, it returns the same errors as CheckAccepted. It waits until the peer has accepted
// the connection or ctx is done. It has to poll, because the kernel does not signal when a peer
// accepts.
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

// addressOf converts a to the form used in the kernel's socket tables. If a is not a TCP address,
// it returns the zero value, which matches no socket.
func addressOf(a net.Addr) netip.AddrPort {
	tcp, _ := a.(*net.TCPAddr)
	address := tcp.AddrPort()
	return netip.AddrPortFrom(address.Addr().Unmap().WithZone(""), address.Port())
}
