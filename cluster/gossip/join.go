package gossip

import (
	"context"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/serf/serf"
)

const (
	minJoinPause = 250 * time.Millisecond
	maxJoinPause = 10 * time.Second
)

// keepJoined joins the gossip of the hosts at the join addresses, as long as one of these addresses belongs to no living member.
func (g *Gossip) keepJoined() {
	pause := minJoinPause
	for {
		if missing := g.missingAddresses(); len(missing) > 0 {
			g.tryJoin(missing)
			pause = min(2*pause, maxJoinPause)
		} else {
			pause = maxJoinPause
		}
		select {
		case <-time.After(pause):
		case <-g.stop:
			return
		}
	}
}

// tryJoin joins at each of the addresses. It may wait long for a host that does not answer, so it checks for the end of the Gossip in
// between.
func (g *Gossip) tryJoin(addresses []string) {
	for _, address := range addresses {
		select {
		case <-g.stop:
			return
		default:
		}
		g.joining <- struct{}{}
		_, err := g.serf.Join([]string{address}, true)
		<-g.joining
		switch {
		case err == nil:
		case strings.Contains(err.Error(), errOtherCluster.Error()): // memberlist does not wrap the error
			g.ratelog.Warn("foreign",
				"a host to join is of another cluster, and two clusters never merge: to join that one, start this host with --reset",
				"at", address, "own", g.self.Load().Cluster)
		default:
			g.log.Debug("gossip: cannot join", "at", address, "err", err)
		}
	}
}

// missingAddresses returns the join addresses that belong to no living member, as IP addresses.
//
// A host name may have several IP addresses, of several hosts or of one host that listens on some of them. They all count as missing until
// another host is found at any of them.
func (g *Gossip) missingAddresses() (missing []string) {
	isAlive := map[string]bool{}
	for _, m := range g.serf.Members() {
		if m.Status == serf.StatusAlive {
			isAlive[net.JoinHostPort(m.Addr.String(), strconv.Itoa(int(m.Port)))] = true
		}
	}
	own := g.Addr()
	delete(isAlive, own)
	for _, a := range g.joinAddresses() {
		ctx, cancel := context.WithTimeout(context.Background(), tcpTimeout)
		resolved, err := resolve(ctx, a)
		cancel()
		if err != nil {
			g.ratelog.Warn("resolve "+a, "cannot resolve a join address", "address", a, "err", err)
			continue
		}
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
