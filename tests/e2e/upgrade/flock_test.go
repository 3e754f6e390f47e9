package upgrade

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// Hosts of both versions take part in `( flock -n 9 || exit; job ) 9>FILE`. The job runs first on the
// released version, and then on the current one, which has waited for a dead host's cached lock.
func TestGuardedJobRunsOnceInAMixedCluster(t *testing.T) {
	t.Parallel()
	const job = `( flock -n 9 || { echo busy; exit; }; echo ran; until rmdir $M/finish 2>/dev/null; do sleep 0.05; done ) 9>$M/job`
	c := harness.PrepareCluster(t, harness.ClusterOptions{SharesSecret: true}) // or the new hosts would refuse the old one
	c.Hosts[0].SetProgram(released.Last.BuildProgram(t))
	startTogether(c, c.Hosts)
	old, current, failing := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t), c.Hosts[2]
	observer := c.Hosts[1].Shell(t)

	runOnBoth := func(first, second *harness.Shell) {
		t.Helper()
		running := first.Start(job)
		observer.WaitUntil("ls $M/.lockfs/held/job | grep -q . || ls $M/.lockfs/waiting/job | grep -q .")
		skipping := second.Start(job)
		observer.WaitUntil("ls $M/.lockfs/held/job | grep -q . && ls $M/.lockfs/waiting/job | grep -q .")
		skipping.MustWait(1500 * time.Millisecond) // it asks for the holder meanwhile
		observer.MustRun("mkdir $M/finish")
		got := strings.TrimSpace(running.Wait().Out) + ", " + strings.TrimSpace(skipping.Wait().Out)
		if want := "ran, busy"; got != want {
			t.Fatalf("outcomes = %s, want %s", got, want)
		}
	}
	runOnBoth(old, current)

	failing.Shell(t).MustRun("true 9<>$M/job")
	observer.WaitUntil(`sync $M; [ -z "$(ls $M/.lockfs/held)$(ls $M/.lockfs/waiting)" ]`)
	failing.Pause(t)
	runOnBoth(current, old)
}
