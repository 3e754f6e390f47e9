package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// RunningHost describes the running daemon that a reload is about to replace.
type RunningHost struct {
	ID      string
	Version string
	Cluster string
	Secrets string // see Config.Secrets
}

// CheckReload returns an error if a new daemon process with this configuration could not take over
// from the running one. view is the running daemon's state. CheckReload changes nothing. It does
// not check that the ports are free, since the running daemon holds them.
//
// The gossip key is not compared with that of other hosts, because operators change it one host at
// a time, and no locks are lost if it is wrong.
func CheckReload(ctx context.Context, config Config, running RunningHost, view *state.View) error {
	c := config.withDefaults()
	id := running.ID
	if err := c.checkClusterID(running.Cluster); err != nil {
		return err
	}

	if err := c.checkDirectoryForReload(view); err != nil {
		return err
	}

	if err := c.checkDiskSpeed(id, view); err != nil {
		return err
	}

	if h, taken := view.HostByName(c.Name); taken && h.ID != id {
		return &kindError{ErrRefused, fmt.Sprintf("the name %s is taken by another host, at %s; "+
			"give this one another name with --name", c.Name, h.Address)}
	}

	flag, address := "--advertise", c.Advertise
	if address == "" {
		flag, address = "--bind", c.Bind
	}
	own, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return &kindError{ErrNoAddress, fmt.Sprintf("%s %s: %v", flag, address, err)}
	}

	var others []string
	isNew := true
	for h := range view.Hosts() {
		if h.ID != id {
			others = append(others, h.Address)
		} else if h.Address == address || h.Address == own.String() {
			isNew = false
		}
	}

	advertisesNewAddress := isNew && c.Advertise != ""
	if advertisesNewAddress && len(others) > 0 && !listensAt(c.Bind, own) {
		return &kindError{ErrRefused, fmt.Sprintf("--advertise %s: this host does not listen there (--bind %s), so a reload "+
			"cannot tell whether the address leads to it; if it does, restart the daemon", address, c.Bind)}
	}
	if own.IP.IsLoopback() && slices.ContainsFunc(others, isRemoteAddress) {
		return &kindError{ErrRefused, fmt.Sprintf("%s %s: the other hosts of the cluster cannot connect to "+
			"a loopback address; use an address that they can reach", flag, address)}
	}
	if g, err := net.ResolveUDPAddr("udp", c.Gossip); err == nil && g.IP.IsLoopback() && slices.ContainsFunc(others, isRemoteAddress) {
		return &kindError{ErrRefused, fmt.Sprintf("--gossip %s: the other hosts of the cluster cannot send "+
			"to a loopback address; use an address that they can reach", c.Gossip)}
	}

	port, err := c.newGuestPort("")
	if err != nil {
		return err
	}
	defer port.Close()
	if err := c.checkVersionsForReload(ctx, port, running, view); err != nil {
		return err
	}
	if err := checkLevelForReload(view); err != nil {
		return err
	}
	others = others[:min(len(others), maxTargets)]
	err = checkCredentials(ctx, port, others, c.Secrets != running.Secrets)
	if err != nil {
		return err
	}
	isWildcard := own.Port == 0 || own.IP == nil || own.IP.IsUnspecified()
	if !isNew || isWildcard {
		return nil
	}

	if err := checkReachable(ctx, port, others, own); err != nil {
		return &kindError{ErrRefused, fmt.Sprintf("%s %s: %v; open the firewall for it", flag, address, err)}
	}
	return nil
}

// checkDirectoryForReload returns an error if a new daemon could not open the data directory.
func (c Config) checkDirectoryForReload(view *state.View) error {
	// storage.Lock checks the permissions before it tries the lock that the running daemon holds,
	// so ErrInUse means success. ErrNotExist is harmless too, since the daemon may delete a file
	// meanwhile.
	switch dir, err := storage.Lock(c.Dir, storage.LockOptions{}); {
	case err == nil:
		dir.Release()
	case !errors.Is(err, ErrInUse) && !errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("lockfs: open the data directory %s: %w", c.Dir, err)
	}
	if err := storage.VerifyInUse(c.Dir, view); err != nil {
		return fmt.Errorf("lockfs: open the data directory %s: %w", c.Dir, err)
	}
	return nil
}

// A reload interrupts renewals for several syncs in a row. If it takes an election, as the leader's
// reload does, there are about a dozen of them, and every host is affected. So a reload is refused
// on disks so slow that holders might be stopped meanwhile. Both daemons check, because either may
// be a version that does not.

const (
	// reloadSyncsPerTTL is how many syncs must fit into the session TTL. A dozen then take 40% of
	// it, and the last renewal may be older by another quarter. Holders are stopped from 70% on.
	reloadSyncsPerTTL = 30
	// minReloadSyncLimit keeps a busy machine from being mistaken for a slow disk. It applies only
	// to TTLs that leave no margin for an election anyway.
	minReloadSyncLimit = 150 * time.Millisecond
	// speedAttempts is how many measurements in a row must be too slow.
	speedAttempts = 5
)

// CheckReloadSpeed returns an error if the disks are so slow that a reload could cost locks.
func (n *Node) CheckReloadSpeed() error {
	view := n.replica.view()
	if err := n.config.checkDiskSpeed(n.id(), view); err != nil {
		return err
	}

	// Every host also depends on the voters' disks. The leader needs them to elect its successor, and
	// any other host to commit its first renewal.
	limit, hasSession := findReloadSyncLimit(n.id(), view)
	slow := n.SlowDisks()
	if !hasSession || len(slow) == 0 {
		return nil
	}
	if n.replica.raft.State() != raft.Leader {
		limit *= 2 // it needs no election, and its commits include the way to the leader
	}
	if took := measureUntilFast(limit, n.timeCommit); took > limit {
		return fmt.Errorf("the disks of %s are too slow to reload without losing locks: a commit takes %v, and the limit is %v "+
			"(see lockfs help production slow-disks)", strings.Join(slow, ", "), took.Round(time.Millisecond), limit)
	}
	return nil
}

// timeCommit returns how long it takes to commit an empty entry.
func (n *Node) timeCommit() (time.Duration, error) {
	start := time.Now()
	result := make(chan error, 1)
	n.Propose(state.EncodeEntry(nil), func(err error) { result <- err })
	err := <-result
	return time.Since(start), err
}

// checkDiskSpeed returns an error if the disk of this host, which has the given ID, is too slow for
// a reload.
func (c Config) checkDiskSpeed(id string, view *state.View) error {
	limit, hasSession := findReloadSyncLimit(id, view)
	host, _ := view.Host(id)
	if !hasSession || !host.Durable { // with its log in memory, a host reloads without a sync
		return nil
	}
	took := measureUntilFast(limit, func() (time.Duration, error) { return storage.TimeSync(c.Dir, c.fault) })
	if took > limit {
		return &kindError{ErrRefused, fmt.Sprintf("the disk of %s is too slow to reload without losing locks: a sync takes %v, "+
			"and the limit is %v (see lockfs help production slow-disks)", c.Dir, took.Round(time.Millisecond), limit)}
	}
	return nil
}

// findReloadSyncLimit returns the longest sync with which the host with the given ID may reload.
func findReloadSyncLimit(id string, view *state.View) (limit time.Duration, hasSession bool) {
	for s := range view.Sessions() {
		if h, isListed := view.HostByName(s.Host); isListed && h.ID == id {
			return max(s.TTL/reloadSyncsPerTTL, minReloadSyncLimit).Round(time.Millisecond), true
		}
	}
	return 0, false
}

// measureUntilFast repeats a measurement while it exceeds limit, and returns the last result. It
// returns 0 if a measurement fails, because other checks report a failing disk or a lost quorum.
func measureUntilFast(limit time.Duration, measure func() (time.Duration, error)) (took time.Duration) {
	for range speedAttempts {
		var err error
		if took, err = measure(); err != nil {
			return 0
		}
		if took <= limit {
			break
		}
	}
	return took
}

// reachTimeout is the connection timeout of the Reach RPC.
const reachTimeout = 2 * time.Second

// checkReachable asks other hosts to connect to this host's new address, and returns an error if
// any of them reports that it cannot. Hosts that do not respond are ignored.
func checkReachable(ctx context.Context, port *wire.Port, others []string, own *net.TCPAddr) error {
	// If this fails, the running daemon is already listening.
	if l, err := net.ListenTCP("tcp", own); err == nil {
		defer l.Close()
	}
	ctx, cancel := context.WithTimeout(ctx, 2*reachTimeout)
	defer cancel()

	results := make(chan error, len(others))
	for _, other := range others {
		go func() { results <- requestDialBack(ctx, port, other, own.String()) }()
	}
	for range others {
		if err := <-results; err != nil {
			return err
		}
	}
	return nil
}

// requestDialBack asks another host to connect to this host's address, and returns an error if that
// host reports that it cannot.
func requestDialBack(ctx context.Context, port *wire.Port, other, own string) error {
	c, err := port.Connect(ctx, other)
	if err != nil {
		return nil
	}
	defer c.Close()
	if a, _ := clusterpb.NewClusterClient(c).Reach(ctx, &clusterpb.ReachRequest{Address: own}); a.GetError() != "" {
		return fmt.Errorf("the host at %s cannot connect to it: %s", other, a.Error)
	}
	return nil
}

// Reach tests whether this host can open a TCP connection to the requested address. It sends no
// data.
func (s *service) Reach(ctx context.Context, req *clusterpb.ReachRequest) (*clusterpb.ReachAnswer, error) {
	c, err := (&net.Dialer{Timeout: reachTimeout}).DialContext(ctx, "tcp", req.Address)
	if err != nil {
		return &clusterpb.ReachAnswer{Error: err.Error()}, nil
	}
	return &clusterpb.ReachAnswer{}, c.Close()
}

// listensAt reports whether connections to the given address would reach a listener at the bind
// address directly, without NAT.
func listensAt(bind string, address *net.TCPAddr) bool {
	b, err := net.ResolveTCPAddr("tcp", bind)
	if err != nil || b.Port != address.Port {
		return false
	}
	if b.IP != nil && !b.IP.IsUnspecified() {
		return b.IP.Equal(address.IP)
	}
	// Binding fails if the IP address belongs to another machine.
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: address.IP, Zone: address.Zone})
	return err == nil && l.Close() == nil
}

// isRemoteAddress reports whether ADDR:PORT has an IP address that is not a loopback address.
func isRemoteAddress(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip := net.ParseIP(host)
	return ip != nil && !ip.IsLoopback()
}

// checkCredentials connects to each address to check that other hosts accept this daemon's TLS
// settings and user. It returns an error if at least one host rejects them and none accepts them.
//
// During a rotation of the shared secrets, even one rejection is an error. It means that the
// rejecting host missed a step of the rotation.
func checkCredentials(ctx context.Context, port *wire.Port, addresses []string, secretsChange bool) error {
	results := make(chan error, len(addresses))
	for _, address := range addresses {
		go func() {
			_, err := port.Dial(ctx, address, wire.RPC) // closing the port closes the connection
			results <- err
		}()
	}
	var refused error
	for range addresses {
		switch err := <-results; {
		case err == nil && !secretsChange:
			return nil
		case secretsChange && wire.IsRefusal(err, wire.Certificate):
			return &kindError{ErrRefused, "these secrets would disconnect this host from another one: " + err.Error() +
				"; finish each round of a change on all hosts before the next (lockfs hosts shows their secrets), or remove that host"}
		case wire.IsRefusal(err, wire.Certificate), wire.IsRefusal(err, wire.NeedTLS), wire.IsRefusal(err, wire.NoTLS):
			refused = &kindError{ErrRefused, "no other host accepts the TLS settings: " + err.Error()}
		case wire.IsRefusal(err, wire.OtherUser):
			refused = &kindError{ErrRefused, "this host could not talk to any other: " + err.Error()}
		}
	}
	return refused
}

// closedListener is a net.Listener that accepts nothing, for a port that only makes outgoing
// connections.
type closedListener struct{}

func (closedListener) Accept() (net.Conn, error) { return nil, net.ErrClosed }
func (closedListener) Close() error              { return nil }
func (closedListener) Addr() net.Addr            { return &net.TCPAddr{} }
