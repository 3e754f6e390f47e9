package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// The simulation in package cluster checks that slow disks lose no locks. This test checks what an
// operator sees.
func TestSlowDiskIsNamedOnEveryHost(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "strace")
	c := harness.StartCluster(t, harness.ClusterOptions{})
	slow, other := c.Hosts[1], c.Hosts[2]

	tracer := slow.Shell(t)
	tracer.Start(fmt.Sprintf("strace -fqq -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_enter=700ms -p %d", slow.PID()))
	defer tracer.Kill()

	for d, warning := range map[*harness.Daemon]string{
		slow:  "the disk of the data directory is slow",
		other: "the disk of another host is slow",
	} {
		shell := d.Shell(t)
		shell.WaitUntil(`mkdir $M/$RANDOM$RANDOM && $BIN status $M | grep -Eq '^disk-slow +(a, )?b'`)
		shell.MustRun(`grep -Fx 'lockfs_disk_slow{host="b"} 1' $M/.lockfs/metrics`)
		harness.WaitUntil(t, limit, "the warning", func() (string, bool) { return d.Log(), strings.Contains(d.Log(), warning) })
	}
}

func TestReloadOnASlowDiskLeavesTheOldDaemonRunning(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "strace")
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: 15 * time.Second})
	slow := c.Hosts[1]
	shell := slow.Shell(t)

	// Delay the syncs by more than a thirtieth of the TTL.
	tracer := slow.Shell(t)
	tracer.Start(fmt.Sprintf("strace -fqq -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_enter=700ms -p %d", slow.PID()))
	defer tracer.Kill()
	shell.WaitUntil(`mkdir $M/$RANDOM$RANDOM && $BIN status $M | grep -Eq '^disk-slow +(a, )?b'`)

	if slow.TryTakeOver() || !slow.IsRunning() {
		t.Fatalf("the old daemon has not kept running:\n%s", slow.Log())
	}
	harness.WaitUntil(t, limit, "the reason", func() (string, bool) {
		return slow.Log(), strings.Contains(slow.Log(), "too slow to reload without losing locks")
	})
}
