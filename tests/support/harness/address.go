package harness

import (
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// ChangeAddress assigns a new loopback IP address to the daemon and returns it, without a port. The
// daemon must belong to a Cluster and must have exited. It uses the new address when it next
// starts.
func (d *Daemon) ChangeAddress(t testing.TB) string {
	t.Helper()
	ip := loopaddr.ReserveNet() + ".1"
	d.setAddress(ip)
	return ip
}

// TakeAddress makes d use another daemon's address the next time d starts. d must belong to a
// Cluster, and both daemons must have exited.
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
