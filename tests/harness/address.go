package harness

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/tests/loopaddr"
)

// ChangeAddress gives a daemon of a Cluster, which must have exited, another loopback address for
// its next start. It returns the address without a port.
func (d *Daemon) ChangeAddress(t testing.TB) string {
	t.Helper()
	ip := loopaddr.ReserveNet() + ".1"
	d.setAddress(ip)
	return ip
}

// TakeAddress gives a daemon of a Cluster, which must have exited, the address of another one that
// has exited too, for its next start.
func (d *Daemon) TakeAddress(t testing.TB, other *Daemon) {
	t.Helper()
	ip, _, err := net.SplitHostPort(other.options.Bind)
	if err != nil {
		t.Fatal(err)
	}
	d.setAddress(ip)
}

func (d *Daemon) setAddress(ip string) {
	d.options.Bind = fmt.Sprintf("%s:%d", ip, loopaddr.Port)
	d.options.Args = slices.Clone(d.options.Args)
	d.options.Args[slices.Index(d.options.Args, "--gossip")+1] = fmt.Sprintf("%s:%d", ip, loopaddr.GossipPort)
}
