package cluster

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestRetirementReachesCommandsBehindLinksAndBindMounts runs --max-outage commands whose paths do
// not name the daemon's mount point. They must get their locks back after a crash, and must be
// terminated when their host learns at its start that the cluster was replaced.
func TestRetirementReachesCommandsBehindLinksAndBindMounts(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl})
	restored, old := c.Hosts[0], c.Hosts[1]
	restored.MustRunScript(t, "$BIN snapshot save --data-dir $T/data $T/backup")
	sh := old.Shell(t)
	sh.MustRun("mkdir $M/app $T/bound; ln -s $M/app/first $T/link; mount --bind $M/app $T/bound")
	defer old.MustRunScript(t, "umount --lazy $T/bound")
	sh.MustRun(`job() { $BIN run --max-outage 1h "$1" -c 'echo started; sleep 1000' >>$T/said 2>&1; }`)
	sh.MustRun("job $T/link & linked=$!; job $T/bound/second & bound=$!")
	sh.WaitUntil("[ $(grep -c ^started $T/said) = 2 ]")

	old.Kill()
	old.Start()
	sh.WaitUntil(`[ $($BIN ls $M/app | grep -cE '^/app/(first|second) +EX +held ') = 2 ]`)

	old.Kill()
	c.Hosts[2].Kill()
	restored.Kill()
	restored.MustRunScript(t, "rm -r $T/data; $BIN snapshot restore --replaces --data-dir $T/data $T/backup")
	restored.Start()
	old.Launch()
	old.WaitExit(limit)
	sh.MustExit(74, "wait $linked")
	sh.MustExit(74, "wait $bound")
}
