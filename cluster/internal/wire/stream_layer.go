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

// RaftAddress returns the address by which raft knows a host: its ID and the TCP addresses at which
// it may be. The StreamLayer needs both.
func RaftAddress(host string, addresses ...string) raft.ServerAddress {
	return raft.ServerAddress(host + "@" + strings.Join(addresses, " "))
}

// An AddressFinder returns the addresses at which a host may be at present.
type AddressFinder func(host string) []string

// StreamLayer returns the port in the form that raft's transport needs. It dials only addresses
// made by RaftAddress, and checks that the host with that ID answers. If another host answered,
// raft would take its messages, and its vote, for those of the expected host.
//
// A dial may take seconds. Meanwhile it also dials each new address that find tells.
func (p *Port) StreamLayer(find AddressFinder) raft.StreamLayer {
	return streamLayer{p.Listen(Raft), p, Raft, find}
}

// AppendLayer makes and accepts connections for Appends, as a StreamLayer does for Raft.
type AppendLayer struct{ streamLayer }

// AppendLayer returns the AppendLayer of the port. It must be called before StreamLayer, so that
// each connection of raft brings the offer.
func (p *Port) AppendLayer(find AddressFinder) *AppendLayer {
	return &AppendLayer{streamLayer{p.Listen(Appends), p, Appends, find}}
}

// IsOfferedBy reports whether a host accepted such connections when raft last connected to it.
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

// redialInterval is the pause between attempts to reach a daemon that is down.
const redialInterval = 50 * time.Millisecond

// dialUntilUp dials until the daemon is up, as long as ctx allows. Raft doubles its own pause with
// each failure, up to 10 s, and so would ignore a host that comes back for about as long as it was
// down.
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
