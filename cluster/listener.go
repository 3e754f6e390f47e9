package cluster

import (
	"errors"
	"fmt"
	"net"
	"syscall"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

// DefaultBind is the default for Config.Bind. It is a loopback address, which suits a single-host
// cluster.
const DefaultBind = "127.0.0.1:7420"

// listenPort is the host's TCP listener, together with the address that it advertises.
type listenPort struct {
	net.Listener
	advertise net.Addr
	ip        net.IP // the IP address that advertise resolved to at startup
}

// dnsAddress is an advertised address that contains a DNS name. Other hosts resolve the name for
// each connection, and verify certificates against it.
type dnsAddress string

func (a dnsAddress) Network() string { return "tcp" }
func (a dnsAddress) String() string  { return string(a) }

// listen opens the TCP port.
func (c Config) listen() (*listenPort, error) {
	bind, advertise := c.Bind, c.Advertise
	l, err := c.listenTCP(bind)
	if err != nil {
		return nil, listenError(bind, "--bind", err)
	}

	s := &listenPort{Listener: l, advertise: l.Addr()}
	if advertise != "" {
		a, err := net.ResolveTCPAddr("tcp", advertise)
		if err != nil {
			l.Close()
			return nil, &kindError{ErrNoAddress, fmt.Sprintf("--advertise %s: %v", advertise, err)}
		}
		s.advertise, s.ip = a, a.IP
		if host, _, _ := net.SplitHostPort(advertise); net.ParseIP(host) == nil {
			s.advertise = dnsAddress(advertise)
		}
	} else if a, ok := l.Addr().(*net.TCPAddr); ok {
		s.ip = a.IP
	}

	if s.ip.IsUnspecified() {
		l.Close()
		return nil, fmt.Errorf("listen on %s: other hosts cannot reach %s; "+
			"pass an address that they can reach with --advertise ADDR:PORT", bind, s.advertise)
	}
	return s, nil
}

// listenError turns a failure to listen on an address into an error that says what to do. The flag
// argument names the command-line flag that sets the address.
func listenError(at, flag string, err error) error {
	switch {
	case errors.Is(err, syscall.EADDRINUSE):
		return &kindError{ErrInUse, fmt.Sprintf("listen on %s: another program is using this port, perhaps another lockfs daemon; "+
			"use that one's mount, or choose another port with %s ADDR:PORT (port 0 picks a free one)", at, flag)}
	case errors.Is(err, syscall.EADDRNOTAVAIL):
		return &kindError{ErrNoAddress, fmt.Sprintf("listen on %s: this machine has no such address; pass one of its own with %s ADDR:PORT", at, flag)}
	case errors.Is(err, syscall.EACCES):
		return fmt.Errorf("listen on %s: not permitted; choose a port above 1023 with %s ADDR:PORT", at, flag)
	}
	if name := (*net.DNSError)(nil); errors.As(err, &name) {
		return &kindError{ErrNoAddress, fmt.Sprintf("listen on %s: the name %s does not resolve (%s); pass an address of this machine with %s ADDR:PORT",
			at, name.Name, name.Err, flag)}
	}
	return fmt.Errorf("listen on %s: %w; pass an address and port with %s ADDR:PORT", at, err, flag)
}

// listenGossip opens the gossip port. It returns nil if gossip is disabled.
func (c Config) listenGossip(l *listenPort) (*gossip.Gossip, error) {
	if c.Gossip == "" {
		if len(c.Join) > 0 {
			return nil, fmt.Errorf("this host needs a gossip address to join others; pass one with --gossip ADDR:PORT")
		}
		return nil, nil
	}

	var ip net.IP
	if host, _, err := net.SplitHostPort(c.Gossip); err == nil {
		own := net.ParseIP(host)
		isWildcard := host == "" || (own != nil && own.IsUnspecified())
		if c.Advertise != "" || isWildcard {
			ip = l.ip
		}
	}

	g, err := gossip.Listen(gossip.Config{
		Bind: c.Gossip, Advertise: ip, Keys: c.GossipKeys, Secrets: c.Secrets, Cluster: c.ClusterID,
		Join: c.Join, Logger: c.Logger, Fast: c.fastGossip, Transport: c.gossipTransport,
		OwnUserOnly: c.OwnUserOnly && c.GossipKeys == nil, Resolver: c.resolver,
	})
	if err != nil {
		return nil, listenError(c.Gossip, "--gossip", err)
	}
	return g, nil
}
