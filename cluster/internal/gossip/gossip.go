package gossip

import (
	"cmp"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/hashicorp/serf/serf"

	"github.com/lockfs/lockfs/cluster/internal/ratelog"
)

// Config is the configuration of a Gossip. Bind is required.
type Config struct {
	Bind      string // ADDR:PORT to listen on, UDP and TCP; port 0: any free port
	Advertise net.IP // the address that other hosts use; defaults to that of Bind
	// Keys are the encryption keys, each 16, 24 or 32 bytes long. All of them decrypt, and the
	// first encrypts. If nil, gossip is not encrypted.
	Keys    [][]byte
	Secrets string       // see HostDescription.Secrets
	Cluster string       // the cluster that this host is to join; empty for any
	Join    []string     // addresses of hosts in the cluster that this host belongs in
	Logger  *slog.Logger // nil: slog.Default()
	Fast    bool         // for tests: detect failures within a second or two

	// OwnUserOnly restricts TCP connections, both accepted and dialed, to peers that run as root or
	// as the same user as this process.
	OwnUserOnly bool

	// Transport, if not nil, replaces the real network with a simulated one. Bind is then this
	// host's address on that network.
	Transport memberlist.Transport
	// Resolver looks up the names in Join. If it is nil, the default resolver does.
	Resolver *net.Resolver
}

// Gossip uses long intervals, so that an idle cluster costs almost nothing. An idle host probes one
// other host per probeInterval, and sends nothing else. A host that goes down is marked failed
// after about 5 s.
const (
	probeInterval     = 2 * time.Second
	probeTimeout      = 1 * time.Second
	gossipInterval    = 2 * time.Second
	reconnectInterval = 10 * time.Second // between attempts to reconnect to a failed host
	forgetAfter       = 24 * time.Hour
	tcpTimeout        = 3 * time.Second
	leaveTimeout      = time.Second // for each of the two steps of a leave
	// maxHosts caps the result of Hosts, to bound the cost of a flood of fake members.
	maxHosts = 1 << 15
)

// Gossip is this host's membership in the gossip pool.
type Gossip struct {
	// ConfirmCopy contacts the peer at the given HostDescription.Address, and reports whether the
	// response shows that this host is a clone. A clone is a host that runs a separate cluster from a
	// copy of another host's data directory. ConfirmCopy is optional, and must be set before Start.
	ConfirmCopy func(address string) bool
	// OnOtherCluster is called when this host rejects the member list of another cluster that has
	// several hosts, with the IP address of one of them. It is optional, and must be set before Start.
	OnOtherCluster func(host netip.Addr)

	config    Config
	log       *slog.Logger
	ratelog   *ratelog.Log
	libLog    *log.Logger // for serf and memberlist: see logWriter
	transport *checkedTransport
	advertise net.IP
	port      int

	self         atomic.Pointer[HostDescription]
	joinError    atomic.Pointer[string] // see JoinError
	lastOtherKey atomic.Pointer[otherKeyMessage]
	duplicate    atomic.Pointer[HostDescription] // last member seen with our ID but another address
	lastAttempt  atomic.Pointer[joinAttempt]
	resolvedJoin atomic.Pointer[[]string] // Config.Join, resolved
	// hasJoinResponse is set once a host in Config.Join has responded, or if Config.Join names only
	// this host.
	hasJoinResponse atomic.Bool
	check           clusterCheck
	roundRequests   chan chan error // see Rejoin
	changed         chan struct{}   // capacity 1
	events          chan serf.Event
	stop            chan struct{}
	goroutines      sync.WaitGroup
	serf            *serf.Serf // nil until Start
	joinAddresses   func() []string
	// joinSlot is a semaphore of capacity 1 that keeps joins and Leave from overlapping.
	joinSlot chan struct{}
}

// Listen opens the port. No gossip is sent or received before Start. The caller must call Close.
func Listen(c Config) (*Gossip, error) {
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	host, port, err := net.SplitHostPort(c.Bind)
	if err != nil {
		return nil, err
	}
	ip, err := net.ResolveIPAddr("ip", host)
	if err != nil {
		return nil, err
	}
	number, err := strconv.ParseUint(port, 10, 16)
	if err != nil {
		return nil, err
	}

	g := &Gossip{
		config: c, log: c.Logger, ratelog: ratelog.New(c.Logger), advertise: c.Advertise,
		changed: make(chan struct{}, 1), events: make(chan serf.Event, 256), stop: make(chan struct{}),
		joinSlot: make(chan struct{}, 1), roundRequests: make(chan chan error), check: clusterCheck{done: make(chan struct{})},
	}
	if ip.IP == nil {
		ip.IP = net.IPv4zero
	}
	if g.advertise == nil {
		g.advertise = ip.IP
	}
	if g.advertise.IsUnspecified() {
		return nil, fmt.Errorf("other hosts cannot reach %s", g.advertise)
	}

	g.libLog = log.New(logWriter{g}, "", 0)
	if c.Transport != nil {
		g.transport, g.port = newCheckedTransport(c.Transport, c, g.ratelog), int(number)
		return g, nil
	}

	transport, err := memberlist.NewNetTransport(&memberlist.NetTransportConfig{
		BindAddrs: []string{ip.IP.String()}, BindPort: int(number), Logger: g.libLog,
	})
	if err != nil {
		return nil, bindError(ip.IP, int(number), err)
	}
	g.transport, g.port = newCheckedTransport(transport, c, g.ratelog), transport.GetAutoBindPort()
	return g, nil
}

// bindError returns the underlying reason why a port cannot be bound. memberlist does not wrap that
// error, so bindError reproduces it by binding again. If that succeeds, it returns err.
func bindError(ip net.IP, port int, err error) error {
	l, tcpErr := net.ListenTCP("tcp", &net.TCPAddr{IP: ip, Port: port})
	if tcpErr == nil {
		_ = l.Close()
	}
	c, udpErr := net.ListenUDP("udp", &net.UDPAddr{IP: ip, Port: port})
	if udpErr == nil {
		_ = c.Close()
	}
	return cmp.Or(tcpErr, udpErr, err)
}

// Addr returns the address that other hosts use.
func (g *Gossip) Addr() string { return net.JoinHostPort(g.advertise.String(), strconv.Itoa(g.port)) }

// Changed returns a channel that is signaled when the result of Hosts may have changed.
func (g *Gossip) Changed() <-chan struct{} { return g.changed }

// Start starts gossiping, and must be called only once. self describes this host to the others. The
// joinAddresses callback returns the addresses of the other members, which this host joins in
// addition to those in Config.Join. The callback is called repeatedly and must return quickly.
func (g *Gossip) Start(self HostDescription, joinAddresses func() []string) error {
	g.self.Store(&self)

	m, err := g.memberlistConfig()
	if err != nil {
		return err
	}
	s, err := serf.Create(g.serfConfig(self, m))
	if err != nil {
		return err
	}

	// Replacing the delegate here is not a race: memberlist uses it again only once it receives a
	// message or knows another host, and the transport is not open yet.
	m.Delegate = membershipOnly{m.Delegate}
	g.transport.open()

	g.serf = s
	g.joinAddresses = joinAddresses
	g.goroutines.Go(g.handleEvents)
	// Close does not wait for this goroutine, because joining an unresponsive host takes
	// tcpTimeout.
	go g.keepJoined()
	return nil
}

func (g *Gossip) memberlistConfig() (*memberlist.Config, error) {
	m := memberlist.DefaultLANConfig()
	m.BindPort = g.port
	m.AdvertiseAddr = g.advertise.String()
	m.AdvertisePort = g.port
	m.Transport = g.transport
	m.Logger = g.libLog
	m.LogOutput = nil
	m.TCPTimeout = tcpTimeout
	m.ProbeInterval = probeInterval
	m.ProbeTimeout = probeTimeout
	m.SuspicionMult = 2
	m.SuspicionMaxTimeoutMult = 2
	m.GossipInterval = gossipInterval
	m.PushPullInterval = 60 * time.Second
	m.GossipToTheDeadTime = 30 * time.Second
	m.QueueCheckInterval = time.Hour
	// Let a host come back at a new address immediately. This is safe, because connections between
	// hosts verify identities.
	m.DeadNodeReclaimTime = time.Nanosecond
	if keys := g.config.Keys; len(keys) > 0 {
		var err error
		m.Keyring, err = memberlist.NewKeyring(keys, keys[0])
		if err != nil {
			return nil, err
		}
	}
	if g.config.Fast {
		m.ProbeInterval = 200 * time.Millisecond
		m.ProbeTimeout = 150 * time.Millisecond
		m.GossipInterval = 50 * time.Millisecond
	}
	return m, nil
}

func (g *Gossip) serfConfig(self HostDescription, m *memberlist.Config) *serf.Config {
	c := serf.DefaultConfig()
	c.NodeName = self.ID
	c.Tags = g.tagsOf(self)
	c.EventCh = g.events
	c.Logger = g.libLog
	c.LogOutput = nil
	c.MemberlistConfig = m
	c.Merge = g
	c.EnableNameConflictResolution = false
	c.DisableCoordinates = true
	c.ReconnectInterval = reconnectInterval
	c.ReconnectTimeout = forgetAfter
	c.TombstoneTimeout = forgetAfter
	c.QueueCheckInterval = time.Hour
	c.ReapInterval = time.Minute
	c.BroadcastTimeout = leaveTimeout
	c.LeavePropagateDelay = 0
	c.EventBuffer = 16
	c.QueryBuffer = 16
	if g.config.Fast {
		c.ReconnectInterval = time.Second
	}
	return c
}

// membershipOnly is a memberlist delegate that passes only join and leave messages to serf. In
// particular, it drops serf queries, because any peer could use them to read or change this host's
// encryption keys.
type membershipOnly struct{ memberlist.Delegate }

func (d membershipOnly) NotifyMsg(message []byte) {
	const leave, join = 0, 1
	if len(message) > 0 && (message[0] == leave || message[0] == join) {
		d.Delegate.NotifyMsg(message)
	}
}

// UpdateSelf publishes this host's properties, if they have changed.
func (g *Gossip) UpdateSelf(self HostDescription) error {
	if *g.self.Swap(&self) == self {
		return nil
	}
	g.notifyChanged()
	return g.serf.SetTags(g.tagsOf(self))
}

// Forget removes a failed host that will not return, and broadcasts the removal in the background.
//
// It ignores hosts that gossip does not currently list as failed. This keeps a new host from
// broadcasting every past removal again as it replays the log.
func (g *Gossip) Forget(id string) {
	if !slices.ContainsFunc(g.serf.Members(), func(m serf.Member) bool { return m.Name == id && m.Status == serf.StatusFailed }) {
		return
	}
	go func() {
		if err := g.serf.RemoveFailedNode(id); err != nil {
			g.log.Debug("gossip", "err", err) // serf forgets the host anyway after forgetAfter
		}
	}()
}

// handleEvents signals the Changed channel for each serf event.
func (g *Gossip) handleEvents() {
	for {
		select {
		case <-g.events:
			g.notifyChanged()
		case <-g.stop:
			return
		}
	}
}

func (g *Gossip) notifyChanged() {
	select {
	case g.changed <- struct{}{}:
	default:
	}
}

// Close stops gossiping and closes the port. Unless Leave was called first, the other hosts will
// consider this one failed.
func (g *Gossip) Close() error {
	close(g.stop)
	if g.serf == nil {
		return g.transport.Shutdown()
	}
	err := g.serf.Shutdown()
	g.goroutines.Wait()
	return err
}
