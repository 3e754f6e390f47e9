package recovery

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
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

// TestJSONTokensAreExactAfterARestore reads tokens with jq, which like JavaScript would round a
// large number.
func TestJSONTokensAreExactAfterARestore(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "jq")
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1}).Hosts[0]
	checkTokens := func(wantType string) {
		t.Helper()
		sh := d.Shell(t)
		token := strings.TrimSpace(sh.MustRun("exec 9<>$M/a && $BIN token 9"))
		for _, command := range []string{
			"token 9", `check "$($BIN token 9 --sequencer)"`, "ls $M", "why $M/a", "top --once $M",
		} {
			const filter = `first(.. | objects | .token // empty) | "\(type) \(.)"`
			script := "LOCKFS_MOUNT=$M $BIN " + command + " --json | jq -r '" + filter + "'"
			if got, want := strings.TrimSpace(sh.MustRun(script)), wantType+" "+token; got != want {
				t.Errorf("the token of lockfs %s = %q, want %q", command, got, want)
			}
		}
		sh.MustRun("exec 9>&-")
	}
	checkTokens("number")

	d.MustRunScript(t, "$BIN snapshot save --data-dir $T/data $T/backup")
	d.Kill()
	d.MustRunScript(t, "rm -r $T/data && $BIN snapshot restore --data-dir $T/data $T/backup")
	d.Start()
	checkTokens("string")
}
