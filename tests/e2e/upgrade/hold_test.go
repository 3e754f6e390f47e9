package upgrade

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// TestHoldsAndKeyedLocksOnAHostOf06 checks that holds and keyed locks work in a cluster in which
// one host runs release 0.6. That release does not support hold owners, so commands that specify an
// owner must fail on that host.
func TestHoldsAndKeyedLocksOnAHostOf06(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2})
	c.Hosts[0].SetProgram(released.V06.BuildProgram(t))
	for _, d := range c.Hosts {
		d.Launch()
	}
	for _, d := range c.Hosts {
		d.WaitReady(exitTime)
	}
	c.WaitForMembers()
	old, current := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	current.MustRun("unset SUDO_USER; $BIN hold $M/staging --owner job-17 --note deploy")
	old.WaitUntil(`$BIN why $M/staging | grep -F ': [lockfs owner="job-17"] deploy'`)
	for _, command := range []string{"hold $M/staging", "hold --release $M/staging", "run --adopt $M/staging true", "hold $M/new"} {
		if out := old.MustExit(65, "LOCKFS_OWNER=job-18 $BIN "+command); !strings.Contains(out, "too old") {
			t.Errorf("%s says %q", command, out)
		}
	}
	current.MustRun("$BIN run $M/new true && $BIN hold --release $M/staging --owner job-17")

	old.MustRun(`$BIN run --max-outage 1h --grace 30m $M/job -c 'trap "" TERM; until [ -e $T/finish ]; do sleep 0.1; done' & job=$!`)
	current.WaitUntil("grep -s max-outage $M/.lockfs/held/job/*")
	current.WaitUntil(`unlink "$(echo $M/.lockfs/held/job/*)@force"`)
	current.MustRun("$BIN run $M/job true")
	old.MustExit(74, "touch $T/finish; wait $job")
}
