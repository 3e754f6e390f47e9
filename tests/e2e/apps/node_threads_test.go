package apps

import (
	"fmt"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestNodeSubmitsRequestsFromOneThread(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.Start(t, "lock").MustRunScript(t, "node "+top+"/tests/e2e/apps/node/few-threads.mjs")
}

func TestNodeUsesAHealthyMountBesideAFrozenOne(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	healthy := harness.Start(t, "lock")
	frozen := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: 5 * time.Minute}).Hosts[0]
	defer frozen.Continue()
	healthy.MustRunScript(t, fmt.Sprintf("node %s/tests/e2e/apps/node/frozen-mount.mjs $M %s %d", top, frozen.LockMount, frozen.PID()))
}
