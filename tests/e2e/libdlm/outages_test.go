package libdlm

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// testVolumeThroughOutages checks what examples/lvm says about a reload and a partition. The program
// in testdata/volume.c makes the calls of lvmlockd.
func testVolumeThroughOutages(t *testing.T, dir string) {
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Network: true, TTL: 10 * time.Second})
	other, active := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	mustPrint := func(sh *harness.Shell, script, want string) {
		t.Helper()
		if got := sh.MustRun(script); got != want {
			t.Fatalf("%s printed %q, want %q", script, got, want)
		}
	}
	awaitPauses := func(count string) { active.WaitUntil(`[ "$(grep -o paused $T/output | wc -l)" = ` + count + ` ]`) }

	active.MustRun("mkfifo $T/input; exec 7<>$T/input; : >$T/output")
	active.MustRun(command(dir, "volume ex pause pr ex pause pr pause") + " <&7 >$T/output & lvmlockd=$!")
	awaitPauses("1")

	t.Log("a reload needs no action")
	c.Hosts[1].TakeOver()
	active.MustRun("echo >&7")
	awaitPauses("2")
	mustPrint(active, "cat $T/output", "paused paused ")

	t.Log("after a partition, the volume stays locked, but the host's calls fail")
	c.Network.CutLink(1)
	other.WaitUntil("grep -rqx orphan=1 $M/.lockfs/held")
	mustPrint(other, command(dir, "volume ex"), "EAGAIN ")
	c.Network.RestoreLink(1)
	active.WaitUntil("flock -n $M/probe true")
	active.MustRun("echo >&7")
	awaitPauses("3")
	mustPrint(active, "cat $T/output", "paused paused Input/output error paused ")

	t.Log("a new process adopts the lock, and can release it")
	active.MustExit(137, "kill -KILL $lvmlockd; wait $lvmlockd")
	mustPrint(active, command(dir, "volume adopt-ex nl"), "")
	other.MustRun("$BIN run -q -w 60 $M/lvm_vg1/lv true")
}
