package settings

import (
	"cmp"
	"net"
	"slices"
)

// checkReachable returns an error if other hosts would be told a loopback address, although join
// names another machine. Each host with such settings would be alone, and lockfs init would create
// a cluster on each.
func (o *Options) checkReachable() error {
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
		return err == nil && LacksAddress(other.IP.String())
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
