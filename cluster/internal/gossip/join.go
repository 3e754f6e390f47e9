package gossip

import (
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/serf/serf"
)

const (
	minJoinPause = 250 * time.Millisecond
	maxJoinPause = 10 * time.Second
)

// JoinError returns why a host that answers at a join address cannot be joined, and what to do. It
// is empty if the last round of attempts met no such host. Parts of it may come from that host.
func (g *Gossip) JoinError() string {
	if text := g.joinError.Load(); text != nil {
		return *text
	}
	return ""
}

// An otherKeyMessage is a message that this host could not decrypt.
type otherKeyMessage struct {
	from string // ADDR:PORT
	time time.Time
}

// CallerWithOtherKey returns the IP address of a host with another key that keeps trying to join
// this one, or "".
func (g *Gossip) CallerWithOtherKey() string {
	m := g.lastOtherKey.Load()
	if m == nil || time.Since(m.time) > 3*maxJoinPause {
		return ""
	}
	ip, _, _ := net.SplitHostPort(m.from)
	return ip
}

// Rejoin makes a round of attempts now, so that JoinError and Members are up to date. If it returns
// an error, a reachable host at a join address may be missing from both: the context ended before
// the round did, or a host accepted the connection but did not respond.
func (g *Gossip) Rejoin(ctx context.Context) error {
	ended := make(chan error, 1)
	select {
	case g.roundRequests <- ended:
	case <-ctx.Done():
		return errRoundIncomplete
	}
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
		return errRoundIncomplete
	}
}

var errRoundIncomplete = errors.New("not all hosts of --join have been asked yet")

// JoinCandidates returns the living hosts that a host without a cluster may ask to admit it. These
// are the hosts of the clusters that Config.Join names. A cluster that has only called this host,
// or that it has heard of, counts only if a host of Config.Join has answered and has no cluster.
func (g *Gossip) JoinCandidates() []Member {
	// before the members that they explain
	isAnswered, named := g.hasJoinResponse.Load(), g.resolvedJoin.Load()
	members := slices.DeleteFunc(g.Members(), func(m Member) bool { return m.Cluster == "" || m.State != Alive })
	isNamed := map[string]bool{}
	for _, m := range members {
		if named != nil && slices.Contains(*named, m.Gossip) {
			isNamed[m.Cluster] = true
		}
	}
	if len(isNamed) == 0 && isAnswered {
		return members
	}
	return slices.DeleteFunc(members, func(m Member) bool { return !isNamed[m.Cluster] })
}

// keepJoined joins the gossip of the hosts at the join addresses, as long as one of these addresses
// belongs to no living member.
func (g *Gossip) keepJoined() {
	pause, ended := minJoinPause, make(chan error, 1)
	for {
		named, known := g.resolveAll(g.config.Join), g.resolveAll(g.joinAddresses())
		if g.joinPointsAtOwnCluster(slices.Concat(named...), slices.Concat(known...)) && !g.mayBeCopy() {
			g.check.finish() // a host that is down does not delay the start
		}
		g.resolvedJoin.Store(new(slices.Concat(named...)))
		missing := g.missingAddresses(slices.Concat(named, known))
		strangers, joined, err := g.joinEach(missing)
		g.noteJoinResponses(named, joined)
		g.checkCluster(slices.Concat(named...), slices.Concat(known...), strangers)
		ended <- err
		if pause = min(2*pause, maxJoinPause); len(missing) == 0 {
			pause = maxJoinPause
		}
		select {
		case <-time.After(pause):
			ended = make(chan error, 1)
		case ended = <-g.roundRequests:
		case <-g.stop:
			return
		}
	}
}

// joinEach joins at each of the addresses, sets joinError, and returns the hosts that cannot be
// joined and the addresses that were. silence names a host that accepted the connection but did not
// respond. Such a host takes long, so tryJoin checks for the end of the Gossip in between.
func (g *Gossip) joinEach(addresses []string) (strangers []unjoinableHost, joined []string, silence error) {
	for address := range g.findListening(addresses) {
		select {
		case <-g.stop:
			return strangers, joined, errRoundIncomplete
		default:
		}
		began := time.Now()
		err := g.join(address)
		if err == nil {
			joined = append(joined, address)
			continue
		}
		g.log.Debug("gossip: cannot join", "at", address, "err", err)
		if time.Since(began) >= tcpTimeout { // memberlist wraps no errors, so this is how a timeout shows
			silence = fmt.Errorf("the host at %s accepts connections but does not respond", address)
		}
		s, isStranger := explainJoinError(address, err)
		if !isStranger {
			continue
		}
		if strangers = append(strangers, s); len(strangers) == 1 {
			g.joinError.Store(&s.text)
			g.ratelog.Warn("join", s.text, "own", g.self.Load().Cluster)
		}
	}
	if len(strangers) == 0 {
		g.joinError.Store(nil)
	}
	return strangers, joined, silence
}

// findListening dials all addresses concurrently, and yields those that accept a connection. Serf
// joins one address at a time, so without this each machine that is down would delay the reachable
// ones behind it by tcpTimeout.
func (g *Gossip) findListening(addresses []string) <-chan string {
	listening := make(chan string, len(addresses))
	var dials sync.WaitGroup
	for _, address := range addresses {
		dials.Go(func() {
			// The join checks the user at the other end, and reports a stranger.
			c, err := g.transport.Transport.DialTimeout(address, tcpTimeout)
			if err != nil {
				g.log.Debug("gossip: cannot join", "at", address, "err", err)
				return
			}
			_ = c.Close() // it was not used
			listening <- address
		})
	}
	go func() {
		dials.Wait()
		close(listening)
	}()
	return listening
}

// noteJoinResponses sets isJoinAnswered after a round of joins. named is Config.Join, resolved.
func (g *Gossip) noteJoinResponses(named [][]string, joined []string) {
	if g.hasJoinResponse.Load() {
		return
	}
	for _, m := range g.Members() {
		if m.State == Alive {
			joined = append(joined, m.Gossip)
		}
	}
	others := slices.DeleteFunc(slices.Concat(named...), func(address string) bool { return address == g.Addr() })
	namesOnlyItself := len(others) == 0 && len(named) == len(g.config.Join)
	if namesOnlyItself || slices.ContainsFunc(others, func(address string) bool { return slices.Contains(joined, address) }) {
		g.hasJoinResponse.Store(true)
	}
}

// A joinAttempt is a join that is under way.
type joinAttempt struct {
	address   string
	isForeign atomic.Bool // NotifyMerge has refused the member at address
}

// join joins the gossip of the host at an address. Serf reports no error for a host of another
// cluster that knows a host without a cluster; it only leaves the other cluster's members out.
func (g *Gossip) join(address string) error {
	g.joinSlot <- struct{}{}
	defer func() { <-g.joinSlot }()
	attempt := &joinAttempt{address: address}
	g.lastAttempt.Store(attempt)
	_, err := g.serf.Join([]string{address}, true)
	if err == nil && attempt.isForeign.Load() {
		return errOtherCluster
	}
	return err
}

// keyError matches the errors of memberlist for a host with another key, or with none.
var keyError = regexp.MustCompile(`could decrypt the message|encryption is (not )?configured`)

// explainJoinError describes the host at an address. It returns false for an error that may pass by
// itself. memberlist wraps no errors.
func explainJoinError(address string, err error) (unjoinableHost, bool) {
	if strings.Contains(err.Error(), errOtherCluster.Error()) {
		return unjoinableHost{address, otherCluster, "the host at " + address + " belongs to another cluster, and two clusters never merge: " +
			"each grants the same locks independently; start the host that is in the wrong cluster with --reset and --join, " +
			"or remove that address from --join"}, true
	}
	if keyError.MatchString(err.Error()) {
		return unjoinableHost{address, otherKey, "the host at " + address + " has a different secret or gossip key from this one, and may belong " +
			"to another cluster; give both the same --secret-file or --gossip-key-file, or remove that address from --join"}, true
	}
	_, reason, isRefused := strings.Cut(err.Error(), refusedPrefix)
	return unjoinableHost{address, otherUser, "cannot join the host at " + address + ": " + strings.TrimSpace(reason)}, isRefused
}

// resolveAll returns the IP addresses of each address.
func (g *Gossip) resolveAll(addresses []string) (all [][]string) {
	for _, a := range addresses {
		ctx, cancel := context.WithTimeout(context.Background(), tcpTimeout)
		resolved, err := resolve(ctx, a)
		cancel()
		if err != nil {
			g.ratelog.Warn("resolve "+a, "cannot resolve a join address", "address", a, "err", err)
			continue
		}
		all = append(all, resolved)
	}
	return all
}

// missingAddresses returns the resolved join addresses that belong to no living member.
//
// A host name may have several IP addresses, of several hosts or of one host that listens on some
// of them. They all count as missing until another host is found at any of them.
func (g *Gossip) missingAddresses(addresses [][]string) (missing []string) {
	isAlive := map[string]bool{}
	for _, m := range g.serf.Members() {
		if m.Status == serf.StatusAlive {
			isAlive[net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port)))] = true
		}
	}
	own := g.Addr()
	delete(isAlive, own)
	for _, resolved := range addresses {
		if slices.ContainsFunc(resolved, func(address string) bool { return isAlive[address] }) {
			continue
		}
		for _, address := range resolved {
			if address != own && !slices.Contains(missing, address) {
				missing = append(missing, address)
			}
		}
	}
	return missing
}

// resolve returns all IP addresses of HOST:PORT, each with the port.
func resolve(ctx context.Context, address string) (all []string, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(host) != nil {
		return []string{address}, nil
	}
	ips, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	for _, ip := range ips {
		all = append(all, net.JoinHostPort(ip.String(), port))
	}
	return all, nil
}
