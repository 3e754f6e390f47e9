package cluster

import (
	"testing"

	"github.com/lockfs/lockfs/tests/clientproc"
	"github.com/lockfs/lockfs/tests/harness"
)

// TestTakenOverUnderLoadOfOtherHosts replaces daemons while a counter goes from host to host. No
// step fails or is lost.
func TestTakenOverUnderLoadOfOtherHosts(t *testing.T) {
	t.Parallel()
	// a quarter of it limits a take-over
	c := harness.StartCluster(t, harness.ClusterOptions{})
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
