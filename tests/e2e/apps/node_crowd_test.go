package apps

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestNodeQueuesItsRequestsInTheDaemon(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.Start(t, "lock").MustRunScript(t, "node "+top+"/tests/e2e/apps/node/crowd.mjs 40 40")
}

func TestNodeServesMoreRequestsThanItQueuesInTheDaemon(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.Start(t, "lock").MustRunScript(t, "ulimit -n 256; node "+top+"/tests/e2e/apps/node/crowd.mjs 500 256")
}

func TestNodeServesMoreRequestsThanMayWait(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.NeedMounts(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--max-waiters", "5"}})
	d.Start()
	d.MustRunScript(t, "node "+top+"/tests/e2e/apps/node/crowd.mjs 100 5")
}

func TestNodeServesABurstOfNewKeysWithFewerDescriptors(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	const program = `const locks = new (require(process.argv[1]).Locks)(process.env.M + "/orders");
for (let key = 0; key < 3000; key++) locks.using(key, (lock) => lock.setValue("paid"));`
	harness.Start(t, "lock").MustRunScript(t, "ulimit -n 1024; node -e '"+program+"' "+top+"/fs/node")
}

func TestNodeBurstLeavesWaitersToItsUser(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.NeedMounts(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--max-user-waiters", "10"}})
	d.Start()
	shell := d.Shell(t)
	if r := shell.Run(asMember(1000) + "true"); r.Code != 0 {
		t.Skipf("cannot change the user: %s", r.Out)
	}
	shell.MustRun("install -d -o 1000 $M/kept")
	shell.MustRun(asMember(1000) + "node " + top + "/tests/e2e/apps/node/peer.mjs burst $M/kept")
}
