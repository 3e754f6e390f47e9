package cluster

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/lockfs/lockfs/cluster/storage"
)

// The defaults of Config.Spares and Config.RelayFanout.
const (
	DefaultSpares      = 2
	DefaultRelayFanout = 16
)

// NoSpares is the value of Config.Spares for a cluster in which all hosts without a vote follow
// relays.
const NoSpares = -1

// Config configures a host's part in its cluster. Only Dir is required: without more, the host is a
// cluster of one on loopback.
type Config struct {
	// Dir is the data directory. It is made if it is missing.
	Dir string
	// Name is the name of the host in the cluster. Empty: its former name, at first that of the
	// machine.
	Name string
	// Bind is the TCP address to listen on. Empty: DefaultBind.
	Bind string
	// Advertise is the address under which other hosts reach Bind. Empty: the same.
	Advertise string
	// TLS, if not nil, returns the configuration for each connection between hosts: see
	// wire.Config.
	TLS func() *tls.Config
	// OwnUserOnly makes this host talk by TCP only to processes of its own user and of root. It is
	// the protection of a host without TLS. Gossip with a key does without it.
	OwnUserOnly bool
	// Gossip is the address, UDP and TCP, that serf listens on; port 0 means any free port. Other
	// hosts reach it under the host of Advertise. Empty: this host takes no part in gossip.
	Gossip string
	// GossipKeys decrypt gossip, and the first one encrypts it. Each has 16, 24 or 32 bytes. nil:
	// gossip is not encrypted.
	GossipKeys [][]byte
	// Secrets names the secrets from which TLS and GossipKeys follow. Hosts shows it on all hosts.
	// Empty: there are none.
	Secrets string
	// Join has the gossip addresses of other hosts. If there are any, this host never creates a
	// cluster by itself. It waits to join one, or for storage.RequestInit.
	Join []string
	// ClusterID, if not empty, is the only cluster that this host joins. It never creates one then.
	ClusterID string
	// Voters is how many voters the cluster should have: an odd number, the same on all hosts.
	// 0: 5.
	Voters int
	// Spares is how many hosts without a vote get the log from the leader, the same on all hosts.
	// The others follow relays. 0: DefaultSpares.
	Spares int
	// RelayFanout is the most hosts that may follow this one. 0: DefaultRelayFanout.
	RelayFanout int
	// Vote is the wish of this host. Empty: VoteIfNeeded.
	Vote VotePreference
	// Witness says that this host serves no programs. It leads only until another voter can.
	Witness bool
	// Transient says that this host is disposable (transient_hosts.go). Vote must be VoteNever.
	Transient bool
	// Zone is the place whose failure may end all hosts in it, as a rack or a building. The votes
	// are spread over the zones.
	Zone string
	// Fence returns a word for what this host can fence, which Hosts shows on all hosts. After a
	// change call AnnounceFence. nil: unknown.
	Fence func() string
	// Machine is the UUID of this machine, by which a clone is recognized (moved_voter.go). Empty:
	// unknown.
	Machine string
	// Moved states that this host is no clone, if it equals Machine or is MovedAlways.
	Moved string
	// Reset moves the contents of the data directory to Dir/old-TIME and starts as a new host. It
	// does nothing with Continue, since the next run gets the flags of the first one.
	Reset bool
	// Continue, if not nil, makes this run continue where another run of this host is about to end.
	// Open then waits for the data directory.
	Handover *Handover
	// Version is that of the program, for listings.
	Version string
	// OpTimeout is how long a proposal waits for a leader before it fails with
	// replication.ErrNoLeader. 0: 5 s.
	OpTimeout time.Duration
	// Logger is the logger of the cluster. nil: slog.Default().
	Logger *slog.Logger

	// The rest is for tests.

	limits          storage.Limits // zero: storage.DefaultLimits
	snapshotStall   time.Duration  // 0: stallTimeout
	fault           storage.Fault  // nil: the disk is the real one
	isDiskFull      func() bool    // nil: only the real disk can be
	goneAfter       time.Duration  // 0: goneAfter
	levelRaiseDelay time.Duration  // 0: raiseAfter
	comparePeriod   time.Duration  // 0: comparePeriod
	leaderTimeout   time.Duration  // 0: defaultLeaderTimeout
	raftTimeout     time.Duration  // 0: defaultRaftTimeout
	copyTimeout     time.Duration  // 0: oldAddressTimeout
	fastGossip      bool           // gossip notices failures at once
	noHints         bool           // followers are not told of commits at once

	// ID of the cluster whose member a new host is; that cluster knows it
	memberOf string
	dial     func(ctx context.Context, address string) (net.Conn, error) // see wire.Config

	listenTCP       func(bind string) (net.Listener, error) // nil: net.Listen
	gossipTransport memberlist.Transport                    // see gossip.Config.Transport
	deschedule      func()                                  // see raftadapter.TransportConfig
}

func (c Config) withDefaults() Config {
	if c.Bind == "" {
		c.Bind = DefaultBind
	}
	if c.Voters == 0 {
		c.Voters = 5
	}
	if c.Spares == 0 {
		c.Spares = DefaultSpares
	}
	if c.RelayFanout == 0 {
		c.RelayFanout = DefaultRelayFanout
	}
	if c.goneAfter == 0 {
		c.goneAfter = goneAfter
	}
	if c.levelRaiseDelay == 0 {
		c.levelRaiseDelay = defaultLevelRaiseDelay
	}
	if c.comparePeriod == 0 {
		c.comparePeriod = comparePeriod
	}
	if c.leaderTimeout == 0 {
		c.leaderTimeout, c.raftTimeout = defaultLeaderTimeout, defaultRaftTimeout
	}
	if c.OpTimeout == 0 {
		c.OpTimeout = 5 * time.Second
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.limits == (storage.Limits{}) {
		c.limits = storage.DefaultLimits
	}
	if c.listenTCP == nil {
		c.listenTCP = func(bind string) (net.Listener, error) { return net.Listen("tcp", bind) }
	}
	return c
}
