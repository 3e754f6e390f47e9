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

// JoinError explains why a peer that responds at one of the join addresses cannot be joined, and
// what to do about it. It returns "" if the last round of join attempts had no such problem. The
// text may contain untrusted input from the peer.
func (g *Gossip) JoinError() string {
	if text := g.joinError.Load(); text != nil {
		return *text
	}
	return ""
}

// An otherKeyMessage records the sender and time of a message that this host could not decrypt.
type otherKeyMessage struct {
	from string // ADDR:PORT
	time time.Time
}

// CallerWithOtherKey returns the IP address of a host that recently tried to join this one with a
// different gossip key, or "" if there is none.
func (g *Gossip) CallerWithOtherKey() string {
	m := g.lastOtherKey.Load()
	if m == nil || time.Since(m.time) > 3*maxJoinPause {
		return ""
	}
	ip, _, _ := net.SplitHostPort(m.from)
	return ip
}

// Rejoin runs a round of join attempts immediately, so that JoinError and Hosts are up to date.
// It returns an error if ctx is done first. If this host has no cluster, it also returns one unless
// all hosts of Config.Join have responded. After an error, JoinError and Hosts may be missing a
// running host.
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

// JoinCandidates returns the live hosts that could admit this host to a cluster. A host normally
// qualifies only if it is in the same cluster as some host in Config.Join.
//
// The hosts in Config.Join may have responded without any of them being in a cluster yet. In that
// case, a member of any cluster qualifies.
func (g *Gossip) JoinCandidates() []HostDescription {
	// Load these before the members, so that the member list is at least as recent.
	isAnswered, named := g.hasJoinResponse.Load(), g.resolvedJoin.Load()
	members := slices.DeleteFunc(g.Hosts(), func(m HostDescription) bool { return m.Cluster == "" || m.State != Alive })

	isNamed := map[string]bool{}
	for _, m := range members {
		if named != nil && slices.Contains(*named, m.Gossip) {
			isNamed[m.Cluster] = true
		}
	}

	if len(isNamed) == 0 && isAnswered {
		return members
	}
	return slices.DeleteFunc(members, func(m HostDescription) bool { return !isNamed[m.Cluster] })
}

// keepJoined is the goroutine that keeps this host in the gossip pool. It repeatedly tries each
// join address at which no live member is known.
func (g *Gossip) keepJoined() {
	pause, ended := minJoinPause, make(chan error, 1)
	for {
		named, unresolved := g.resolveAll(g.config.Join)
		known, _ := g.resolveAll(g.joinAddresses())
		if g.joinPointsAtOwnCluster(slices.Concat(named...), slices.Concat(known...)) && !g.mayBeCopy() {
			g.check.finish() // so that a host that is down does not delay startup
		}

		g.resolvedJoin.Store(new(slices.Concat(named...)))
		missing := g.missingAddresses(slices.Concat(named, known))
		strangers, joined, err := g.joinEach(missing)
		g.noteJoinResponses(named, joined)
		g.checkCluster(slices.Concat(named...), slices.Concat(known...), strangers)
		if err == nil && g.self.Load().Cluster == "" {
			err = g.checkAllResponded(named, unresolved, joined)
		}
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

// joinEach tries to join the gossip pool through each address, and updates g.joinError. It returns
// the incompatible hosts that it found, and the addresses that worked.
//
// It also returns an error if a host accepts the connection but does not respond. Such an attempt
// blocks for tcpTimeout, so a round can be slow, and joinEach stops early on shutdown.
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
		// memberlist does not wrap errors, so infer the timeout
		if time.Since(began) >= tcpTimeout {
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
// joins one address at a time, so without this check, each machine that is down would delay the
// remaining addresses by tcpTimeout.
func (g *Gossip) findListening(addresses []string) <-chan string {
	listening := make(chan string, len(addresses))
	var dials sync.WaitGroup
	for _, address := range addresses {
		dials.Go(func() {
			// Skip the check of the peer's user here: the join itself does it, and reports the
			// failure.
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

// noteJoinResponses records whether any host in Config.Join has responded to a join attempt. The
// first argument is Config.Join after DNS resolution. The second lists the addresses that were
// joined successfully in the latest round.
func (g *Gossip) noteJoinResponses(named [][]string, joined []string) {
	if g.hasJoinResponse.Load() {
		return
	}
	for _, m := range g.Hosts() {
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

// A joinAttempt represents a call to Gossip.join. If the host being contacted turns out to belong
// to a different cluster, NotifyMerge sets isForeign.
type joinAttempt struct {
	address   string
	isForeign atomic.Bool // NotifyMerge rejected the member at address
}

// join joins the gossip pool of the peer at the given address. It fails if the peer belongs to
// another cluster.
//
// Serf's result is not enough to detect that. Serf reports success if it accepts even one host from
// the peer's member list, and a host that is not in any cluster yet is always accepted.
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

// keyError matches memberlist's errors for a host that has a different key, or none.
var keyError = regexp.MustCompile(`could decrypt the message|encryption is (not )?configured`)

// explainJoinError classifies the error from joining the host at address. It returns false if the
// error may be temporary. It has to match on the error text, because memberlist does not wrap
// errors.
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

// resolveAll resolves each address to its IP addresses. It logs and omits those that do not
// resolve, and returns them separately.
func (g *Gossip) resolveAll(addresses []string) (all [][]string, unresolved []string) {
	for _, a := range addresses {
		ctx, cancel := context.WithTimeout(context.Background(), tcpTimeout)
		resolved, err := Resolve(ctx, g.config.Resolver, a)
		cancel()
		if err != nil {
			g.ratelog.Warn("resolve "+a, "cannot resolve a join address", "address", a, "err", err)
			unresolved = append(unresolved, a)
			continue
		}
		all = append(all, resolved)
	}
	return all, unresolved
}

// missingAddresses returns the resolved join addresses that still need a join attempt, because
// gossip knows of no live host there.
//
// If a DNS name has several addresses, a live peer at any one of them is enough. The others might
// belong to the same machine and never respond, because its daemon does not listen on them.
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

// Resolve returns all IP addresses of HOST:PORT, each with the port. The resolver may be nil.
func Resolve(ctx context.Context, resolver *net.Resolver, address string) (all []string, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(host) != nil {
		return []string{address}, nil
	}
	ips, err := resolver.LookupIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	for _, ip := range ips {
		all = append(all, net.JoinHostPort(ip.String(), port))
	}
	return all, nil
}
