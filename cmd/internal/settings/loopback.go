package settings

import (
	"cmp"
	"net"
	"slices"

	"github.com/lockfs/lockfs/cluster/storage"
)

// checkNewHostReachable is CheckReachable for a host that starts with an empty data directory.
func (o *Options) checkNewHostReachable() error {
	if (o.Reset && o.TakeOver != TakeOverRequired) || storage.IsUnused(o.DataDir) {
		return o.CheckReachable()
	}
	return nil
}

// CheckReachable returns an error if other hosts would be told a loopback address, although join
// names another machine. Each host with such settings would be alone, and lockfs init would create
// a cluster on each. For a host that is in a cluster already, the error is only a warning, because
// earlier versions accepted these settings.
func (o *Options) CheckReachable() error {
	flag, own := "bind", cmp.Or(o.Advertise, o.Bind)
	if o.Advertise != "" {
		flag = "advertise"
	}
	if len(o.Join) == 0 {
		return nil
	}
	resolved, err := net.ResolveTCPAddr("tcp", own)
	if err != nil || !resolved.IP.IsLoopback() {
		return nil // the daemon waits for a name that is not known yet
	}
	remote := slices.IndexFunc(o.Join, func(address string) bool {
		other, err := net.ResolveTCPAddr("tcp", address)
		if err != nil { // perhaps not yet; only an explicit loopback address may be meant for this machine alone
			return !isLoopback(own)
		}
		return !isOwnIP(other.IP)
	})
	if remote < 0 {
		return nil
	}
	cause := "it is a loopback address"
	if !isLoopback(own) {
		cause = "this name resolves to the loopback address " + resolved.IP.String() + " here (see /etc/hosts)"
	}
	return o.settingError(flag, own, "%s, which %s cannot reach: use the IP address of this machine", cause, o.Join[remote])
}

// isOwnIP reports whether an IP address is one of this machine. A bind does not tell, because it may
// be permitted for any address.
func isOwnIP(ip net.IP) bool {
	addresses, err := net.InterfaceAddrs()
	return err != nil || ip.IsLoopback() || slices.ContainsFunc(addresses, func(a net.Addr) bool {
		network, is := a.(*net.IPNet)
		return is && network.IP.Equal(ip)
	})
}
