package settings

import (
	"cmp"
	"net"
	"slices"

	"github.com/lockfs/lockfs/cluster/storage"
)

// checkNewHostReachable calls CheckReachable if the host is starting with an empty or reset data
// directory.
func (o *Options) checkNewHostReachable() error {
	if (o.Reset && o.TakeOver != TakeOverRequired) || storage.IsUnused(o.DataDir) {
		return o.CheckReachable()
	}
	return nil
}

// CheckReachable returns an error if this host would advertise a loopback address although --join
// names another machine. Hosts configured like that never find each other, and lockfs init would
// create a separate cluster on each. For an existing member, callers only log the error as a
// warning, because that host already has its cluster.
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
		return nil // if the name does not resolve yet, the daemon waits for it
	}

	remote := slices.IndexFunc(o.Join, func(address string) bool {
		other, err := net.ResolveTCPAddr("tcp", address)
		if err != nil { // unresolved: assume remote, unless own is an explicit loopback address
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

// isOwnIP reports whether ip belongs to this machine. It returns true if the machine's addresses
// cannot be listed. Trying to bind to the address would prove nothing, because the kernel may allow
// nonlocal binds.
func isOwnIP(ip net.IP) bool {
	addresses, err := net.InterfaceAddrs()
	return err != nil || ip.IsLoopback() || slices.ContainsFunc(addresses, func(a net.Addr) bool {
		network, is := a.(*net.IPNet)
		return is && network.IP.Equal(ip)
	})
}
