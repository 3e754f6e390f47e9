package gossip

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"
)

// checkAllResponded returns an error unless all hosts of Config.Join have responded. It is given the
// resolved entries, those that do not resolve, and the addresses that were just joined.
func (g *Gossip) checkAllResponded(named [][]string, unresolved, joined []string) error {
	for _, m := range g.Hosts() {
		if m.State == Alive {
			joined = append(joined, m.Gossip)
		}
	}
	hasResponded := func(address string) bool { return slices.Contains(joined, address) || g.isOwnAddress(address) }

	var problems []string
	for _, name := range unresolved {
		problems = append(problems, name+" cannot be resolved")
	}
	for _, resolved := range named {
		if address := findSilentAddress(resolved, hasResponded); address != "" {
			problems = append(problems, address+" does not respond")
		}
	}

	if len(problems) == 0 {
		return nil
	}
	return errors.New(strings.Join(problems, ", "))
}

// findSilentAddress returns one of a name's addresses that has not responded, or "" if enough of them
// have. A name may stand for several hosts, but each host listens on either IPv4 or IPv6, so all
// addresses of one of the two families are enough.
func findSilentAddress(addresses []string, hasResponded func(string) bool) string {
	var ipv4, ipv6 []string
	for _, address := range addresses {
		if strings.HasPrefix(address, "[") {
			ipv6 = append(ipv6, address)
		} else {
			ipv4 = append(ipv4, address)
		}
	}

	silent := ""
	for _, family := range [][]string{ipv6, ipv4} {
		if len(family) == 0 {
			continue
		}
		missing := slices.DeleteFunc(family, hasResponded)
		if len(missing) == 0 {
			return ""
		}
		silent = missing[0]
	}
	return silent
}

// isOwnAddress reports whether an address stands for this host, although it may not listen there. A
// machine's own name often resolves to a loopback address, or to that of another interface.
func (g *Gossip) isOwnAddress(address string) bool {
	own, ownErr := netip.ParseAddrPort(g.Addr())
	other, err := netip.ParseAddrPort(address)
	if ownErr != nil || err != nil || own.Port() != other.Port() {
		return false
	}

	if own.Addr().IsLoopback() { // other hosts may share this machine
		return own == other
	}
	if own == other || other.Addr().IsLoopback() {
		return true
	}
	local, _ := net.InterfaceAddrs() // after an error, the address counts as another host's
	return slices.ContainsFunc(local, func(a net.Addr) bool {
		prefix, err := netip.ParsePrefix(a.String())
		return err == nil && prefix.Addr() == other.Addr()
	})
}
