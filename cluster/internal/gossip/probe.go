package gossip

import (
	"errors"
	"fmt"
	"net"

	"github.com/hashicorp/memberlist"
)

// probeAttempts is how many pings may stay without an answer.
const probeAttempts = 3

// Probe returns an error unless the hosts at these gossip addresses answer by TCP and by UDP. It
// joins none of them. It is called in place of Start, and closes the port.
func (g *Gossip) Probe(addresses []string) error {
	c := memberlist.DefaultLANConfig()
	c.Name, c.BindPort, c.AdvertiseAddr, c.AdvertisePort = "probe", g.port, g.advertise.String(), g.port
	c.Transport, c.Logger, c.LogOutput, c.ProbeTimeout, c.ProbeInterval = g.transport, g.libLog, nil, probeTimeout, probeInterval
	c.Alive = noMembers{}
	if len(g.config.Keys) > 0 {
		c.SecretKey = g.config.Keys[0]
	}
	list, err := memberlist.Create(c)
	if err != nil {
		_ = g.Close() // err is the reason
		return err
	}
	g.transport.open()
	defer func() { _ = list.Shutdown() }() // it never fails
	for _, address := range addresses {
		conn, err := g.transport.DialTimeout(address, tcpTimeout)
		if err != nil {
			return fmt.Errorf("no connection to TCP port %s: %w", address, err)
		}
		_ = conn.Close() // it was not used
		to, err := net.ResolveUDPAddr("udp", address)
		if err != nil {
			return err
		}
		for range probeAttempts {
			if _, err = list.Ping("", to); err == nil {
				break
			}
		}
		if err != nil {
			return fmt.Errorf("no answer from UDP port %s", address)
		}
	}
	return nil
}

// noMembers keeps a memberlist empty. Otherwise its pings would announce it as a member, with a
// version of the protocol that keeps the pinged host from merging with real ones.
type noMembers struct{}

func (noMembers) NotifyAlive(*memberlist.Node) error { return errors.New("a probe has no members") }
