package recovery

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestStandaloneHostThatReturnsAfterARestoreRetires stops a cluster's only host, where the fence
// spares the holders, and restores its snapshot at another address. When the old host returns, it
// must exit, and its holders must not keep running next to those of the new cluster.
func TestStandaloneHostThatReturnsAfterARestoreRetires(t *testing.T) {
	t.Parallel()
	old := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1}).Hosts[0]
	restored := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 1}).Hosts[0]
	sh := old.Shell(t)
	sh.MustRun("$BIN snapshot save --data-dir $T/data $T/backup")
	sh.MustRun("flock $M/a sh -c 'touch $T/a; exec sleep 1000' & before=$!")
	sh.WaitUntil("[ -e $T/a ]")
	old.Kill()

	restored.MustRunScript(t, "$BIN snapshot restore --replaces --data-dir $T/data "+old.Dir+"/backup")
	restored.Start()
	restored.Pause(t) // so that the old host has the time to grant a lock
	old.Start()
	sh.MustRun("flock $M/b sh -c 'touch $T/b; exec sleep 1000' & after=$!")
	sh.WaitUntil("[ -e $T/b ] && kill -0 $before")
	restored.Continue()

	if code := old.WaitExit(margin); code != 65 || !strings.Contains(old.Log(), "replaced by the restored cluster") {
		t.Fatalf("the old host exits with %d:\n%s", code, old.Log())
	}
	sh.MustRun("! wait $before && ! wait $after")
	restored.MustRunScript(t, "$BIN run $M/a true")
	old.MustRunScript(t, "$BIN snapshot save --data-dir $T/data $T/rescued")
}
