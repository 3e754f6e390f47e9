package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// A Peer holds the addresses of a cluster member.
type Peer struct {
	Address string `json:"address"` // see Config.Advertise
	Gossip  string `json:"gossip"`
}

// Peers returns the addresses of this host, followed by those of the live members. It omits members
// that have Config.Transient set, because they may disappear at any time. It must not be called
// before Start.
func (n *Node) Peers() []Peer {
	peers := []Peer{{Address: n.roster.book.Own}}
	census := n.roster.takeCensus()
	if n.roster.gossip != nil {
		peers[0].Gossip = n.roster.gossip.Addr()
	}
	for h := range n.replica.view().Hosts() {
		isEligible := h.ID != n.id() && h.Gossip != "" && !h.Transient
		if isEligible && len(peers) < maxTargets && census.hostState(h.ID) == StateAlive {
			peers = append(peers, Peer{h.Address, h.Gossip})
		}
	}
	return peers
}

// A ReturningHost identifies a host that has joined a cluster before. The zero value stands for a
// new host.
type ReturningHost struct {
	ID      string
	Address string // address of its daemon, if that is running

	// MayBeAbsent is set for a transient host. Such a host can rejoin even if the cluster has
	// removed it for being absent.
	MayBeAbsent bool
}

// CheckJoin returns an error if a host with this configuration could not join the cluster
// identified by Config.ClusterID. peers lists members of that cluster. For a host that has joined
// before, ErrRemoved means that it is no longer a member, and ErrCopied means that it is a clone of
// another host. CheckJoin changes nothing.
func CheckJoin(ctx context.Context, config Config, self ReturningHost, peers []Peer) error {
	c := config.withDefaults()
	c.Logger = slog.New(slog.DiscardHandler)
	port, err := c.newGuestPort(c.ClusterID)
	if err != nil {
		return err
	}
	defer port.Close()

	members, err := fetchHosts(ctx, port, peers)
	if err != nil {
		return err
	}
	id := self.ID
	if err := cmp.Or(c.checkNotClone(ctx, port, self, members), c.checkJoinIdentity(self, members)); err != nil {
		return err
	}

	var alive, gossipAddresses []string
	var hosts []state.Host
	for _, h := range members.Hosts {
		if h.Host != id {
			hosts = append(hosts, state.Host{ID: h.Host, Name: h.Name, Address: h.Address, Version: h.Version})
		}
		isEligible := h.State == string(StateAlive) && h.Host != id && !h.Transient
		if isEligible && len(alive) < maxTargets {
			alive = append(alive, h.Address)
		}
	}
	if err := checkRunningVersions(ctx, port, hosts); err != nil {
		return err
	}
	for _, p := range peers {
		if slices.Contains(alive, p.Address) {
			gossipAddresses = append(gossipAddresses, p.Gossip)
		}
	}

	for _, address := range alive {
		// Closing the port closes the connection.
		if _, err := port.Dial(ctx, address, wire.RPC); err != nil {
			return explainJoinDial(address, err)
		}
	}

	if err := c.checkOwnPorts(ctx, port, alive); err != nil {
		return err
	}
	return c.checkGossip(gossipAddresses)
}

// newGuestPort returns a port for outgoing connections only. It uses a random host ID, so that
// other hosts do not mistake it for a member.
func (c Config) newGuestPort(cluster string) (*wire.Port, error) {
	self := wire.Identity{Cluster: cluster, Host: storage.NewID()}
	return wire.New(wire.Config{
		Listener: closedListener{}, TLS: c.TLS, Self: func() wire.Identity { return self },
		OwnUserOnly: c.OwnUserOnly, Secret: c.storedLocalSecret(), ReadSecret: storage.ReadLocalSecret,
		Dial: c.dial, Logger: slog.New(slog.DiscardHandler),
	})
}

// fetchHosts returns the cluster's members, as listed by the first peer that responds and knows a
// leader.
func fetchHosts(ctx context.Context, port *wire.Port, peers []Peer) (*clusterpb.HostsAnswer, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	answers, errs := make(chan *clusterpb.HostsAnswer, len(peers)), make([]error, len(peers))
	for i, p := range peers {
		go func() {
			var a *clusterpb.HostsAnswer
			a, errs[i] = fetchHostsFromPeer(ctx, port, p.Address)
			answers <- a
		}()
	}

	for range peers {
		if a := <-answers; a != nil {
			return a, nil
		}
	}

	if i := slices.IndexFunc(errs, func(err error) bool { return errors.Is(err, ErrRefused) }); i >= 0 {
		return nil, errs[i]
	}
	return nil, cmp.Or(errs...)
}

func fetchHostsFromPeer(ctx context.Context, port *wire.Port, address string) (*clusterpb.HostsAnswer, error) {
	c, err := port.Connect(ctx, address)
	if err != nil {
		return nil, explainJoinDial(address, err)
	}
	defer c.Close()
	a, err := clusterpb.NewClusterClient(c).Hosts(ctx, &clusterpb.HostsRequest{})
	switch {
	case err != nil:
		return nil, fmt.Errorf("the host at %s does not list the hosts of the cluster (%w); see lockfs status there", address, err)
	case a.Leader == "":
		return nil, fmt.Errorf("the host at %s knows no leader; join when more than half of the cluster's voters run", address)
	}
	return a, nil
}

// explainJoinDial takes the error that a joining host got when it connected to a member, and
// returns an error that tells the operator what to do.
func explainJoinDial(address string, err error) error {
	const inviteAgain = "; run lockfs invite again, on a host of the cluster"
	refused, isRefused := errors.AsType[*wire.RefusedError](err)
	switch {
	case !isRefused:
		if op, ok := errors.AsType[*net.OpError](err); ok {
			err = op.Err
		}
		return fmt.Errorf("no connection to TCP port %s: %w; check that its daemon runs, and open that port in the firewalls", address, err)
	case refused.Code == wire.Certificate, refused.Code == wire.NoTLS:
		return &kindError{ErrRefused, "the host at " + address + " does not have the secret of the invitation" + inviteAgain}
	case refused.Code == wire.OtherCluster:
		return &kindError{ErrRefused, "the host at " + address + " belongs to a different cluster from the one in the invitation" + inviteAgain}
	}
	return &kindError{ErrRefused, refused.Error()}
}

// checkNotClone returns an error if the data directory appears to be a copy of another host's. That
// is the case if some other daemon is running with the same host ID, or if the member with that ID
// has both a different name and a different address.
func (c Config) checkNotClone(ctx context.Context, port *wire.Port, self ReturningHost, members *clusterpb.HostsAnswer) error {
	for _, h := range members.Hosts {
		switch {
		case h.Host != self.ID || h.Address == self.Address:
		case h.Name != c.Name && h.Address != cmp.Or(c.Advertise, c.Bind):
			return &kindError{ErrCopied, fmt.Sprintf("the data directory belongs to the host %s at %s; if this machine is a copy of it, "+
				"pass --reset to join as a new host; if it replaces it, pass --name %[1]s", printable(h.Name), printable(h.Address))}
		case isRunningAt(ctx, port, h.Host, h.Address):
			return &kindError{ErrCopied, fmt.Sprintf("the data directory is a copy of the one on the host %s, which is running at %s; "+
				"pass --reset to join as a new host", printable(h.Name), printable(h.Address))}
		}
	}
	return nil
}

// checkJoinIdentity returns an error if the leader would refuse the host's ID or its name.
func (c Config) checkJoinIdentity(self ReturningHost, members *clusterpb.HostsAnswer) error {
	id := self.ID
	if id != "" && !self.MayBeAbsent &&
		!slices.ContainsFunc(members.Hosts, func(h *clusterpb.HostStatus) bool { return h.Host == id }) {
		return &kindError{ErrRemoved, "this host left that cluster or was removed from it; pass --reset to join as a new host"}
	}
	for _, h := range members.Hosts {
		// A name that belongs to a transient host is no error, because the daemon can wait for it.
		if h.Name == c.Name && h.Host != id && !h.Transient {
			return &kindError{ErrRefused, describeTakenName(c.Name, printable(h.Address))}
		}
	}
	return nil
}

// checkOwnPorts returns an error if a member cannot connect to the TCP ports that this host will
// listen on.
func (c Config) checkOwnPorts(ctx context.Context, port *wire.Port, members []string) error {
	own, err := net.ResolveTCPAddr("tcp", cmp.Or(c.Advertise, c.Bind))
	if err != nil {
		return &kindError{ErrNoAddress, err.Error()}
	}
	if own.IP.IsLoopback() && slices.ContainsFunc(members, isRemoteAddress) {
		return &kindError{ErrRefused, fmt.Sprintf("the other hosts cannot connect to the loopback address %s; "+
			"pass a different --address, or change the bind setting", own.IP)}
	}

	gossip, err := net.ResolveTCPAddr("tcp", c.Gossip)
	if err != nil {
		return &kindError{ErrNoAddress, err.Error()}
	}
	if c.Advertise != "" || gossip.IP == nil || gossip.IP.IsUnspecified() {
		gossip.IP = own.IP
	}

	for _, p := range []struct {
		bind    string
		reached *net.TCPAddr
	}{{c.Bind, own}, {c.Gossip, gossip}} {
		if p.reached.Port == 0 {
			continue
		}
		// Listen for the duration of the check. If that fails, a running daemon is already
		// listening.
		if l, err := net.Listen("tcp", p.bind); err == nil {
			defer l.Close()
		}
		if err := checkReachable(ctx, port, members, p.reached); err != nil {
			return fmt.Errorf("TCP port %s of this host: %w; open it in the firewalls, or pass a different --address", p.reached, err)
		}
	}
	return nil
}

// checkGossip returns an error if a member does not respond at its gossip address.
func (c Config) checkGossip(addresses []string) error {
	own, err := net.ResolveTCPAddr("tcp", cmp.Or(c.Advertise, c.Bind))
	if err != nil {
		return &kindError{ErrNoAddress, err.Error()}
	}
	g, err := c.listenGossip(&listenPort{ip: own.IP})
	if errors.Is(err, ErrInUse) { // a running daemon has the port
		return nil
	} else if err != nil {
		return err
	}
	if err := g.Probe(addresses); err != nil {
		return fmt.Errorf("%w; open that port in the firewalls, for TCP and UDP, on all hosts", err)
	}
	return nil
}
