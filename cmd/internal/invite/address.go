package invite

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// A localAddress is an IP address of this machine.
type localAddress struct {
	ip     netip.Addr
	device string
}

func (a localAddress) String() string { return a.ip.String() + " (" + a.device + ")" }

// listLocalAddresses returns the addresses of the network interfaces that are up and running.
func listLocalAddresses() (all []localAddress, err error) {
	devices, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("list the addresses of this machine: %w", err)
	}
	for _, device := range devices {
		addresses, err := device.Addrs()
		if err != nil || device.Flags&net.FlagRunning == 0 { // the interface may have vanished
			continue
		}
		for _, a := range addresses {
			if prefix, err := netip.ParsePrefix(a.String()); err == nil {
				all = append(all, localAddress{prefix.Addr(), device.Name})
			}
		}
	}
	return all, nil
}

// guestBridge matches the names of bridges that lead only to this host's own containers and virtual
// machines.
var guestBridge = regexp.MustCompile(`^((docker|podman|cni-podman|cni|virbr|lxcbr|lxdbr|incusbr)[0-9]+|br-[0-9a-f]{12})$`)

// chooseAddress returns the address at which other machines can reach this one, and fails unless
// there is exactly one candidate. An interface's IPv6 addresses count only if it has no IPv4
// address.
func chooseAddress(all []localAddress) (netip.Addr, error) {
	usable := slices.DeleteFunc(slices.Clone(all), func(a localAddress) bool {
		return !a.ip.IsGlobalUnicast() || guestBridge.MatchString(a.device)
	})
	var candidates []localAddress
	var texts []string
	for _, a := range usable {
		if a.ip.Is4() || !slices.ContainsFunc(usable, func(b localAddress) bool { return b.ip.Is4() && b.device == a.device }) {
			candidates, texts = append(candidates, a), append(texts, a.String())
		}
	}

	switch len(candidates) {
	case 0:
		return netip.Addr{}, &exit.Error{What: "this machine has no address that other machines can reach",
			Do: "connect it to the network, or pass --address IP", Code: exit.TryLater}
	case 1:
		return candidates[0].ip, nil
	}
	return netip.Addr{}, &exit.Error{What: "this machine has several addresses: " + strings.Join(texts, ", "),
		Do: "pass the one that the other hosts can reach as --address IP", Code: exit.Usage}
}

// findAddressTowards picks the first of the given hosts to which this machine has a route, and
// returns the source address that a connection to that host would use. It sends no packets.
func findAddressTowards(hosts []cluster.Peer) (netip.Addr, error) {
	var first error
	for _, h := range hosts {
		c, err := net.Dial("udp", h.Address)
		if err == nil {
			from, err := netip.ParseAddrPort(c.LocalAddr().String())
			return from.Addr().Unmap(), errors.Join(err, c.Close())
		}
		if first == nil {
			first = &exit.Error{What: fmt.Sprintf("this machine cannot reach the host at %s: %v", h.Address, errors.Unwrap(err)),
				Do: "connect it to that network, or give that host another address with lockfs invite --address IP", Code: exit.Unavailable}
		}
	}
	return netip.Addr{}, first
}

// parseAddress parses the value of --address. It returns the zero address for "".
func parseAddress(text string) (netip.Addr, error) {
	if text = strings.Trim(text, "[] "); text == "" {
		return netip.Addr{}, nil
	}
	ip, err := netip.ParseAddr(text)
	if err != nil || (!ip.IsGlobalUnicast() && !ip.IsLoopback()) {
		return netip.Addr{}, &exit.Error{Path: fmt.Sprintf("--address %q", text), What: "expected an IP address of this machine",
			Do: "to use a DNS name, another port or NAT, configure the bind and advertise settings", Code: exit.Usage}
	}
	return ip.Unmap(), nil
}

// ipOfSetting extracts the IP address from a HOST or HOST:PORT setting. It returns the zero address
// for any host name other than localhost.
func ipOfSetting(value string) netip.Addr {
	if host, _, err := net.SplitHostPort(value); err == nil {
		value = host
	}
	if value == "localhost" {
		value = "127.0.0.1"
	}
	ip, _ := netip.ParseAddr(strings.Trim(value, "[]"))
	return ip
}
