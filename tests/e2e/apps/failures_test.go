package apps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// awaitWaiters waits until n requests are waiting for each of the keys in dir. There is one key for
// each client language.
func awaitWaiters(t *testing.T, shell *harness.Shell, dir string, n int) {
	t.Helper()
	for _, l := range languages(t) {
		shell.WaitUntil(fmt.Sprintf(`[ "$(getfattr --only-values -n user.lockfs.waiters %s/%s 2>/dev/null)" = %d ]`, dir, l.name, n))
	}
}

func TestReloadKeepsHoldersAndWaiters(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	holders := startClients(t, d, "lock $M/orders $L 600 / $T/end")
	holders.expect("ready", "held")
	waiters := startClients(t, d, "lock $M/orders $L 600 / /")
	awaitWaiters(t, shell, "$M/orders", 1)

	d.TakeOver()
	awaitWaiters(t, shell, "$M/orders", 1)
	shell.MustRun("touch $T/end")
	holders.expect("ready", "held", "released")
	waiters.expect("ready", "held", "released")
}

func TestDaemonRestart(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	leaders := startClients(t, d, "lead $M/leaders $L")
	holders := startClients(t, d, "lock $M/orders $L 600 / /never")
	leaders.expect("ready", "leader")
	holders.expect("ready", "held")
	waiters := startClients(t, d, "lock $M/orders $L 600 / /")
	onDeadMount := startClients(t, d, "lock $M/orders $L 600 $T/killed /")
	onBareDirectory := startClients(t, d, "lock $M/orders $L 600 $T/unmounted /")
	afterRestart := startClients(t, d, "lock $M/orders $L 600 $T/restarted /")
	for _, c := range []clients{onDeadMount, onBareDirectory, afterRestart} {
		c.expect("ready")
	}
	awaitWaiters(t, shell, "$M/orders", 1)

	d.Kill()
	shell.MustRun("touch $T/killed")
	leaders.expect("ready", "leader", "deposed")
	holders.expect("ready", "held", "LostError")
	waiters.expect("ready", "DisconnectedError")
	onDeadMount.expect("ready", "DisconnectedError")
	startClients(t, d, "lock $M/orders $L 600 / /").expect("DisconnectedError")

	shell.MustRun("umount -l $M && touch $T/unmounted")
	onBareDirectory.expect("ready", "NotMountedError")
	if left := shell.MustRun("ls -A $M"); left != "" {
		t.Errorf("the bare mount point contains %q, want nothing", left)
	}

	d.Start()
	shell.MustRun("touch $T/restarted")
	afterRestart.expect("ready", "held", "released")
	leaders.expect("ready", "leader", "deposed", "leader")
}

func TestPartition(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Network: true, TTL: 10 * time.Second})
	majority, isolated := c.Hosts[0], c.Hosts[1]
	shell := isolated.Shell(t)
	leaders := startClients(t, isolated, "lead $M/leaders $L")
	holders := startClients(t, isolated, "lock $M/orders $L 600 / /never")
	withTimeout := startClients(t, isolated, "lock $M/orders new-$L 0.2 $T/cut /")
	tryLocks := startClients(t, isolated, "lock $M/orders try-$L 0 $T/lost /")
	patient := startClients(t, isolated, "lock $M/orders patient-$L inf $T/lost /")
	patient.expect("ready")
	shell.MustRun("mkdir $M/kept && touch $M/kept/existing")
	tryLocksOfExisting := startClients(t, isolated, "lock $M/kept existing 0 $T/lost /")
	tryLocksOfExisting.expect("ready")
	leaders.expect("ready", "leader")
	holders.expect("ready", "held")
	withTimeout.expect("ready")
	tryLocks.expect("ready")
	successors := startClients(t, majority, "lock $M/orders $L 600 / /")
	shell.MustRun("$BIN hold -q $M/orders/busy")
	earlyWaiters := startClients(t, isolated, "lock $M/orders busy 600 / /")
	lateWaiters := startClients(t, isolated, "lock $M/orders busy 1 $T/lost /")
	earlyWaiters.expect("ready")
	lateWaiters.expect("ready")

	c.Network.CutLink(1)
	shell.MustRun("touch $T/cut")
	withTimeout.expect("ready", "LockTimeoutError")
	holders.expect("ready", "held", "LostError")
	leaders.expect("ready", "leader", "deposed")
	// Holders are told shortly before the lease expires. Only a successor proves that it has.
	successors.expect("ready", "held", "released")
	shell.MustRun("touch $T/lost")
	tryLocks.expect("ready", "DisconnectedError")
	tryLocksOfExisting.expect("ready", "DisconnectedError")
	lateWaiters.expect("ready", "LockTimeoutError")
	startClients(t, isolated, "lock $M/new $L 0 / /").expect("DisconnectedError")

	c.Network.RestoreLink(1)
	leaders.expect("ready", "leader", "deposed", "leader")
	patient.expect("ready", "held", "released")
	shell.MustRun("$BIN hold --release $M/orders/busy")
	earlyWaiters.expect("ready", "held", "released")
}

// TestStoppedDaemonLosesItsLocks pauses a daemon with SIGSTOP, and checks that its clients notice
// the loss of their locks. They must notice, because other hosts can take the locks once the
// session expires. A paused daemon cannot report the loss, so the clients have to detect it
// themselves.
func TestStoppedDaemonLosesItsLocks(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: 10 * time.Second})
	leaders := startClients(t, c.Hosts[1], "lead $M/leaders $L")
	leaders.expect("ready", "leader")

	c.Hosts[1].Pause(t)
	leaders.expect("ready", "leader", "deposed")
	c.Hosts[1].Continue()
	leaders.expect("ready", "leader", "deposed", "leader")
}

// TestPausedHolderKeepsItsLock pauses a client for ten seconds, and checks that it still holds its
// lock afterward. When the client resumes, it has not heard from the daemon for a while. It must
// not take that to mean that the daemon is hung and the lock is lost.
func TestPausedHolderKeepsItsLock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	holders := startClients(t, d, "lock $M/orders $L 600 / $T/end")
	holders.expect("ready", "held")
	d.MustRunScript(t, "kill -STOP "+holders.pids+"; sleep 10; kill -CONT "+holders.pids+"; sleep 1; touch $T/end")
	holders.expect("ready", "held", "released")
}

func TestUnsuitableDirectoriesAreRefused(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix", "dlmfs")
	d.MustRunScript(t, `cd $M && mkdir used && echo value >used/a`)
	for _, l := range languages(t) {
		for _, c := range []struct{ dir, class, text string }{
			{"$T/missing/orders", "NotMountedError", "lockfs mount"},
			{"$P/orders", "NotMountedError", "with the lock view"},
			{"$D/used", "NotMountedError", "with the lock view"},
		} {
			out := d.RunScript(t, fmt.Sprintf("%s lock %s a 5 / /", l.client, c.dir), 0).Out
			if !strings.HasPrefix(out, c.class+": ") || !strings.Contains(out, c.text) {
				t.Errorf("%s in %s printed %q, want a %s with %q", l.name, c.dir, out, c.class, c.text)
			}
		}
	}
	d.MustRunScript(t, "test ! -e $T/missing && test ! -e $M/orders && grep -x value $M/used/a")
}
