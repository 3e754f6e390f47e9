package apps

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
)

const deadMountWarning = "a container's volume still has the old mount"

// campaignInGo is like leadInGo, but calls Campaign on the path in args, and retries it itself.
func campaignInGo(_ *client.Locks, args []string) error {
	for ; ; time.Sleep(200 * time.Millisecond) {
		lock, err := client.Campaign(context.Background(), args[0], nil)
		if errors.Is(err, client.ErrDisconnected) {
			continue
		} else if err != nil {
			return err
		}
		fmt.Println("leader")
		ctx, cancel := lock.Context(context.Background())
		<-ctx.Done()
		cancel()
		lock.Unlock()
	}
}

// TestMountThatStaysDeadCausesOneWarning uses a bind mount of the mount point, which stays dead
// after a restart, as a container's volume of it does.
func TestMountThatStaysDeadCausesOneWarning(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Voters: 1, TTL: guaranteeTTL}).Hosts[0]
	shell, volume := d.Shell(t), t.TempDir()
	shell.MustRun("mount --bind $M " + volume)
	t.Cleanup(func() { shell.MustRun("while umount --lazy " + volume + "; do :; done") })

	staleLeaders := startClients(t, d, "lead "+volume+"/stale $L")
	staleLeaders.logs["campaign"] = filepath.Join(t.TempDir(), "campaign")
	shell.MustRun(fmt.Sprintf(": >%s; $C client campaign %s/stale %[2]s/election >>%[1]s 2>&1 &", staleLeaders.logs["campaign"], volume))
	staleFollowers := startFollowers(t, d, volume+"/kept")
	hostLeaders := startClients(t, d, "lead $M/host $L")
	hostFollowers := startFollowers(t, d, "$M/kept")
	staleLeaders.expect("ready", "leader")
	hostLeaders.expect("ready", "leader")
	staleFollowers.await("", "none")
	hostFollowers.await("", "none")

	d.Kill()
	hostFollowers.await("none", "none")
	d.Start()
	awaitText(t, staleLeaders.logs, deadMountWarning, 1)
	awaitText(t, staleFollowers.logs, deadMountWarning, 1)

	// The calls are still waiting, and continue once they see the new mount.
	shell.MustRun("printf new >$M/kept/setting@ex,create && mount --bind $M " + volume)
	staleFollowers.await("new", "none")
	hostFollowers.await("new", "none")
	awaitText(t, staleLeaders.logs, "leader\n", 2)
	awaitText(t, hostLeaders.logs, "leader\n", 2)

	checkWarnings(t, staleLeaders.logs, 1)
	checkWarnings(t, staleFollowers.logs, 1)
	checkWarnings(t, hostLeaders.logs, 0)
	checkWarnings(t, hostFollowers.logs, 0)
}

// awaitText waits until each language's log has a text at least count times.
func awaitText(t *testing.T, logs map[string]string, text string, count int) {
	t.Helper()
	for name, file := range logs {
		harness.WaitUntil(t, 2*time.Minute, fmt.Sprintf("%s prints %q %d times", name, text, count), func() (string, bool) {
			log := readFile(t, file)
			return log, strings.Count(log, text) >= count
		})
	}
}

func checkWarnings(t *testing.T, logs map[string]string, want int) {
	t.Helper()
	for name, file := range logs {
		if log := readFile(t, file); strings.Count(log, deadMountWarning) != want {
			t.Errorf("%s printed\n%swant %d warnings about a dead mount", name, log, want)
		}
	}
}
