package cluster

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestTakenOverUnderLoadOfOtherHosts reloads each daemon in turn while clients on all hosts
// increment one counter. No increment fails or is lost.
func TestTakenOverUnderLoadOfOtherHosts(t *testing.T) {
	t.Parallel()
	// A reload must finish within a quarter of the session TTL, and this machine is saturated.
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: harness.LongTTL})
	var clients []*clientproc.Process
	for _, d := range c.Hosts {
		clients = append(clients, clientproc.Start(t, "count", d.LockMount, "counter"))
	}
	for round := range harness.Rounds(9) {
		clientproc.WaitForMoreLines(t, 4, clients...)
		c.Hosts[round%len(c.Hosts)].TakeOver()
	}
	var history counterHistory
	for _, p := range clients {
		p.Stop()
		history.record(t, "counter", p.MustEnd("stopped"))
	}
	history.check(t, c.Hosts[0])
}
