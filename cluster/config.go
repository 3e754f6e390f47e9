package cluster

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/lockfs/lockfs/cluster/internal/voterchoice"
	"github.com/lockfs/lockfs/cluster/storage"
)

// The defaults of Config.Spares and Config.RelayFanout.
const (
	DefaultSpares      = 2
	DefaultRelayFanout = 16
)

// NoSpares is the value of Config.Spares that disables spares. Every nonvoter then receives the log
// from a relay.
const NoSpares = -1

// VotePreference says whether a host should be a voter.
type VotePreference = voterchoice.Preference

// Values of VotePreference. The empty string means VoteIfNeeded.
const (
	VoteNever    = voterchoice.Never    // a voter only while no other host can be one
	VoteIfNeeded = voterchoice.IfNeeded // a voter if the cluster has too few
	VotePrefer   = voterchoice.Prefer   // chosen ahead of hosts with VoteIfNeeded
)

// Config configures a Node. Only Dir is required. With the defaults, the host forms a single-host
// cluster on the loopback interface.
type Config struct {
	// Dir is the data directory. It is created if it does not exist.
	Dir string
	// Name is the host's name in the cluster. If empty, the host keeps its previous name, and a new
	// host uses the machine's hostname.
	Name string
	// Bind is the TCP address to listen on. The default is DefaultBind.
	Bind string
	// Advertise is the address at which other hosts reach Bind. The default is Bind itself.
	Advertise string
	// TLS, if not nil, returns the TLS configuration for each connection between hosts. See
	// wire.Config.
	TLS func() *tls.Config
	// OwnUserOnly protects a host without TLS by allowing TCP connections only with processes that
	// run as root or as this daemon's user. Gossip connections are exempt if gossip is encrypted. At
	// Bind, a peer must also be able to read Dir, which must then be absolute (local_secret.go).
	OwnUserOnly bool
	// Gossip is the UDP and TCP address that serf listens on; port 0 picks a free port. Other hosts
	// reach that port at the IP address in Advertise. If Gossip is empty, gossip is disabled.
	Gossip string
	// GossipKeys are the keys that decrypt gossip; the first one also encrypts it. Each is 16, 24
	// or 32 bytes long. If nil, gossip is not encrypted.
	GossipKeys [][]byte
	// Secrets contains the fingerprints of this host's shared secrets, if it has any. Gossip
	// publishes the fingerprints, so that Node.Hosts can show them on every host.
	Secrets string
	// Join lists the gossip addresses of other hosts. If the list is not empty, this host never
	// creates a cluster on its own. The host waits until it can join a cluster, or until
	// storage.RequestInit tells it to create one.
	Join []string
	// ClusterID, if not empty, is the only cluster that this host may join. Such a host never
	// creates a cluster.
	ClusterID string
	// Voters is the number of voters that the cluster should have. It must be odd, and the same on
	// all hosts. The default is 5.
	Voters int
	// Spares is the number of nonvoters that receive the log directly from the leader; the rest
	// follow relays. It must be the same on all hosts. The default is DefaultSpares.
	Spares int
	// RelayFanout is the maximum number of hosts that may use this one as their relay. The default
	// is DefaultRelayFanout.
	RelayFanout int
	// Vote says whether this host should be a voter. The default is VoteIfNeeded.
	Vote VotePreference
	// Witness marks a host that only votes and serves no programs. If elected, it transfers
	// leadership as soon as another voter can take over.
	Witness bool
	// Transient marks a disposable host, which the leader removes after a long absence
	// (transient_hosts.go). If it is set, Vote must be VoteNever.
	Transient bool
	// Zone is the host's failure domain, such as a rack or a building. The leader spreads the
	// voters across zones.
	Zone string
	// Fence returns a word that describes this host's fencing capability. Node.Hosts reports that
	// word on every host. Call Node.AnnounceFence when the capability changes. If Fence is nil, the
	// capability is unknown.
	Fence func() string
	// Machine is the machine's UUID, or empty if unknown. It is used to detect cloned hosts
	// (moved_voter.go).
	Machine string
	// Moved lets the operator confirm that this host was moved to a new machine, not cloned. The
	// value must be the new machine's UUID (Config.Machine) or MovedAlways. Other values have no
	// effect.
	Moved string
	// Reset makes Open move the contents of the data directory to Dir/old-TIME and start as a new
	// host. It is ignored if Handover is set, because a reloaded daemon inherits the original
	// flags.
	Reset bool
	// AllowSecondCluster lets the host create a cluster, or keep one that it has created, despite
	// evidence of another one (second_cluster.go). The data directory remembers the decision.
	AllowSecondCluster bool
	// Handover, if not nil, is the state from the previous daemon process during a reload. Open
	// then waits for that process to release the data directory.
	Handover *Handover
	// Version is the lockfs version, for listings.
	Version string
	// OpTimeout is how long a proposal waits for a leader before it fails with
	// replication.ErrNoLeader. The default is 5 s.
	OpTimeout time.Duration
	// Logger receives the node's log messages. The default is slog.Default().
	Logger *slog.Logger

	// The remaining fields are for tests.

	limits          storage.Limits // zero: storage.DefaultLimits
	snapshotStall   time.Duration  // 0: stallTimeout
	fault           storage.Fault  // injects disk failures; nil: none
	isDiskFull      func() bool    // simulates a full disk; may be nil
	goneAfter       time.Duration  // 0: goneAfter
	levelRaiseDelay time.Duration  // 0: defaultLevelRaiseDelay
	leaderTimeout   time.Duration  // 0: defaultLeaderTimeout
	raftTimeout     time.Duration  // 0: defaultRaftTimeout
	fastGossip      bool           // gossip detects failures within a second or two
	noHints         bool           // disables commit hints to followers

	// memberOf is an optional cluster ID. If it is set, a new host skips joining and starts as a
	// member of the cluster with that ID. The cluster must already list the host.
	memberOf string
	dial     func(ctx context.Context, address string) (net.Conn, error) // see wire.Config

	listenTCP       func(bind string) (net.Listener, error) // nil: net.Listen
	gossipTransport memberlist.Transport                    // see gossip.Config.Transport
	resolver        *net.Resolver                           // see gossip.Config.Resolver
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
