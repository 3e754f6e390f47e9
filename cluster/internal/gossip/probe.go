package gossip

import (
	"errors"
	"fmt"
	"net"

	"github.com/hashicorp/memberlist"
)

// probeAttempts is the number of pings that Probe sends to a host before it gives up.
const probeAttempts = 3

// Probe returns an error unless the hosts at the given gossip addresses respond over both TCP and
// UDP. It does not join them. It is called instead of Start, and closes the port when done.
func (g *Gossip) Probe(addresses []string) error {
	c := memberlist.DefaultLANConfig()
	c.Name = "probe"
	c.BindPort = g.port
	c.AdvertiseAddr = g.advertise.String()
	c.AdvertisePort = g.port
	c.Transport = g.transport
	c.Logger = g.libLog
	c.LogOutput = nil
	c.ProbeTimeout = probeTimeout
	c.ProbeInterval = probeInterval
	c.Alive = noMembers{}
	if len(g.config.Keys) > 0 {
		c.SecretKey = g.config.Keys[0]
	}

	list, err := memberlist.Create(c)
	if err != nil {
		_ = g.Close() // err is the more useful error
		return err
	}
	g.transport.open()
	defer func() { _ = list.Shutdown() }() // it never fails

	for _, address := range addresses {
		if err := g.probeHost(list, address); err != nil {
			return err
		}
	}
	return nil
}

func (g *Gossip) probeHost(list *memberlist.Memberlist, address string) error {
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
	return nil
}

// noMembers is a memberlist delegate that rejects all members, so that Probe's pings do not
// announce the caller as a member. Probe uses memberlist without serf, so its protocol version is
// incompatible with that of real hosts. A host that had such a member could not merge member lists
// with its peers.
type noMembers struct{}

func (noMembers) NotifyAlive(*memberlist.Node) error { return errors.New("a probe has no members") }
