package libdlm

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// testPersistentLocks checks that persistent locks and their values survive a crash or a close, and
// can then be adopted or purged. It runs the program in testdata/volume.c on three hosts, one
// invocation at a time.
func testPersistentLocks(t *testing.T, dir string) {
	cluster := harness.StartCluster(t, harness.ClusterOptions{})
	a, b, c := cluster.Hosts[0], cluster.Hosts[1], cluster.Hosts[2]
	volume := func(d *harness.Daemon, steps string) string {
		t.Helper()
		code := "0"
		if strings.HasSuffix(steps, "crash") {
			code = "137"
		}
		script := "{ LOCKFS_NODEID=7 " + command(dir, "volume "+steps) + " 2>&1; } 2>/dev/null; test $? = " + code
		return strings.TrimSpace(d.MustRunScript(t, script))
	}
	expect := func(d *harness.Daemon, steps, want string) {
		t.Helper()
		if got := volume(d, steps); got != want {
			t.Fatalf("volume %s prints %q, want %q", steps, got, want)
		}
	}

	t.Log("a lock survives a crash and a close, with its value")
	expect(a, "adopt-ex ex set=v1 pr crash", "ENOENT")
	expect(b, "ex pr get nl", "EAGAIN v1")
	expect(a, "adopt-ex adopt-pr get abandon ex close", "EAGAIN v1")
	expect(c, "pr", "EAGAIN")
	expect(b, "adopt-pr adopt-ex get crash", "EAGAIN v1")
	expect(c, "adopt-ex get nl crash", "invalid")

	t.Log("these leave no orphan lock")
	for _, steps := range []string{"ex unlock", "ex purge-own", "ex nl" + strings.Repeat(" abandon", 20), "abandon-granted", "ex release"} {
		expect(c, "adopt-ex "+steps, "ENOENT")
	}
	expect(c, "adopt-ex", "ENOENT")

	t.Log("a purge ends the orphan locks of one process or host")
	pid := volume(a, "pr pid")
	expect(b, "pr", "")
	expect(b, "pr crash", "")
	expect(b, "purge=7,0 ex", "EAGAIN")
	expect(a, "purge=8,0 purge=0,1 ex", "EINVAL EAGAIN")
	expect(a, "purge=0,"+pid+" ex purge=0,0 nl unlock release", "")
}
