package cluster

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// TestInitSkipsDeadAddresses uses a join list whose first three machines are down. They must
// neither prevent init from creating a cluster if the operator insists, nor keep the next host from
// finding it.
func TestInitSkipsDeadAddresses(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 5, Network: true, AwaitInit: true})
	for dead := range 3 {
		c.Network.CutLink(dead)
	}
	c.Network.CutPort(4, loopaddr.GossipPort) // the second host must find the first, not the reverse
	for _, d := range c.Hosts[3:] {
		d.Launch()
		d.MustRunScript(t, "$BIN init --allow-second-cluster --timeout 2m --data-dir $T/data")
		d.WaitReady(limit)
	}
	if first, second := c.Hosts[3].Status()["cluster"], c.Hosts[4].Status()["cluster"]; first != second {
		t.Errorf("init created the cluster %s next to %s", second, first)
	}
}

func TestInitWaitsForHostThatDoesNotRespond(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2})
	member, added := c.Hosts[0], c.Hosts[1]
	member.Start()
	member.Pause(t)
	added.Launch()
	harness.WaitUntil(t, limit, "the daemon waits to join", func() (string, bool) {
		return added.Log(), strings.Contains(added.Log(), "waiting to join")
	})
	r := added.RunScript(t, "$BIN init --timeout 0 --data-dir $T/data", 0)
	member.Continue()
	if r.Code != 69 || !strings.Contains(r.Out, "a cluster may exist already") {
		t.Fatalf("init exited with %d: %s", r.Code, r.Out)
	}
	added.WaitReady(limit)
	if got, want := added.Status()["cluster"], member.Status()["cluster"]; got != want {
		t.Errorf("cluster = %s, want %s", got, want)
	}
}
