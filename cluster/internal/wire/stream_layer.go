package wire

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
)

// RaftAddress encodes a host's ID and its possible TCP addresses as one raft.ServerAddress. The
// StreamLayer needs both, to dial the host and to verify its identity.
func RaftAddress(host string, addresses ...string) raft.ServerAddress {
	return raft.ServerAddress(host + "@" + strings.Join(addresses, " "))
}

// An AddressFinder returns the currently known addresses of the host with the given ID.
type AddressFinder func(host string) []string

// StreamLayer adapts the port to raft's transport. It dials only addresses made by RaftAddress,
// which include a host ID, and verifies that the responding host has that ID. Otherwise raft could
// attribute another host's responses, and its vote, to the expected host.
//
// A dial can take seconds. Any new address that the AddressFinder returns during that time is
// dialed too.
func (p *Port) StreamLayer(find AddressFinder) raft.StreamLayer {
	return streamLayer{p.Listen(Raft), p, Raft, find}
}

// AppendLayer dials and accepts Appends connections, which carry pipelined entries. It verifies the
// peer's ID in the same way as StreamLayer.
type AppendLayer struct{ streamLayer }

// AppendLayer starts accepting connections that are dedicated to pipelined entries.
//
// It must be called before StreamLayer, which starts accepting ordinary Raft connections. Their
// handshake is what tells a peer whether this host accepts the dedicated ones.
func (p *Port) AppendLayer(find AddressFinder) *AppendLayer {
	return &AppendLayer{streamLayer{p.Listen(Appends), p, Appends, find}}
}

// IsOfferedBy reports whether a host accepts connections that are dedicated to pipelined entries.
// The result reflects what the host advertised when raft last connected to it.
func (l *AppendLayer) IsOfferedBy(host raft.ServerID) bool {
	isOffered, _ := l.port.appendOffers.Load(string(host))
	return isOffered == true
}

type streamLayer struct {
	net.Listener
	port    *Port
	purpose Purpose
	find    AddressFinder
}

// redialInterval is the delay between attempts to reach a daemon that is down.
const redialInterval = 50 * time.Millisecond

// dialUntilUp keeps dialing until the daemon is up or ctx is done. It avoids returning failures to
// raft, which doubles its backoff after each one, up to 10 s. That backoff would make raft ignore a
// restarted host for about as long as the host had been down.
func (s streamLayer) dialUntilUp(ctx context.Context, address string) (*Conn, error) {
	for {
		c, err := s.port.Dial(ctx, address, s.purpose)
		if !errors.Is(err, syscall.ECONNREFUSED) && !IsRefusal(err, Starting) {
			return c, err
		}
		select {
		case <-time.After(redialInterval):
		case <-ctx.Done():
			return nil, err
		case <-s.port.stop.Done():
			return nil, err
		}
	}
}

// Dial implements raft.StreamLayer.
func (s streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	host, addresses, ok := strings.Cut(string(to), "@")
	if !ok {
		return nil, fmt.Errorf("connect to %s: the address has no host ID", to)
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	c, err := dialHost(ctx, host, strings.Fields(addresses), s.find, s.dialUntilUp)
	if err != nil {
		return nil, err // not c: a nil *Conn is not a nil net.Conn
	}
	s.port.appendOffers.Store(host, c.offersAppends)
	return c, nil
}
