package cluster

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestWorkerIsKeptForItsMaxOutageLock checks that a new host cannot take the name of a transient
// host whose command may still be running.
func TestWorkerIsKeptForItsMaxOutageLock(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1})
	w := newWorkers(c)
	old := w.prepare(t, 1)
	old.Start("--drain", "0s")
	job := old.Shell(t)
	job.MustRun("$BIN run --max-outage 1h $M/long -c 'touch $T/started; exec sleep 1000' &")
	job.WaitUntil("test -e $T/started")
	old.Terminate()
	old.WaitExit(time.Minute)

	next := w.prepare(t, 1)
	next.Launch()
	waitForLog(t, next, "--max-outage")
	c.Hosts[0].MustRunScript(t, "$BIN revoke --force $M/long")
	next.WaitReady(limit)
}
