package apps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// asMember returns a command prefix that runs a command as a member of group 50. The user can read
// the checkout and the interpreters wherever they are.
func asMember(uid int) string {
	return fmt.Sprintf("setpriv --reuid %d --regid %[1]d --groups 50 --inh-caps +dac_read_search --ambient-caps +dac_read_search ", uid)
}

func TestDrainDeposesOnlyLeaders(t *testing.T) {
	t.Parallel()
	longDrain := func(int, string) []string { return []string{"--drain", "10m"} }
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Args: longDrain}).Hosts[0]
	shell := d.Shell(t)
	leaders := startClients(t, d, "lead $M/leaders $L")
	holders := startClients(t, d, "lock $M/orders $L 600 / $T/end")
	latecomers := startClients(t, d, "lock $M/orders late-$L 600 $T/draining /")
	leaders.expect("ready", "leader")
	holders.expect("ready", "held")
	latecomers.expect("ready")

	d.Terminate()
	leaders.expect("ready", "leader", "deposed")
	shell.MustRun("touch $T/draining")
	latecomers.expect("ready", "DisconnectedError")
	latecomers.mustHavePrinted("is shutting down; try again")
	starters := startClients(t, d, "lock $M/orders $L 600 / /")
	starters.expect("DisconnectedError")
	starters.mustHavePrinted("is shutting down; try again")

	shell.MustRun("touch $T/end")
	holders.expect("ready", "held", "released")
	d.WaitExit(3 * time.Minute)
	d.Start()
	leaders.expect("ready", "leader", "deposed", "leader")
}

func TestDrainSetsWanted(t *testing.T) {
	t.Parallel()
	longDrain := func(int, string) []string { return []string{"--drain", "10m"} }
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Args: longDrain}).Hosts[0]
	plain := startClients(t, d, "yield $M/kept catalog 0")
	withTTL := startClients(t, d, "yield $M/kept catalog 3600")
	plain.expect("ready", "held")
	withTTL.expect("ready", "held")

	d.Terminate()
	plain.expect("ready", "held", "released")
	withTTL.expect("ready", "held", "released")
	d.WaitExit(3 * time.Minute)
}

func TestLimitIsNotBlamedOnAShutdown(t *testing.T) {
	t.Parallel()
	oneWaiter := func(int, string) []string { return []string{"--max-waiters", "1"} }
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Args: oneWaiter}).Hosts[0]
	refused := startClients(t, d, "lock $M/kept a 600 $T/full /")
	refused.expect("ready")
	d.Shell(t).MustRun("exec 8<$M/kept/a@ex,create 9<$M/kept/a@ex,async,nodlckwt; touch $T/full")
	refused.expect("ready", "DisconnectedError")
	refused.mustHavePrinted(": a lock limit was reached")
}

func TestRevokedLeaderExcludesOthersUntilItHasStopped(t *testing.T) {
	t.Parallel()
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: 5 * time.Minute}).Hosts[0]
	shell := d.Shell(t)
	leaders := startClients(t, d, "lead $M/leaders $L")
	leaders.expect("ready", "leader")

	shell.MustRun("kill -STOP " + leaders.pids)
	for _, l := range languages(t) {
		shell.MustRun("$BIN revoke $M/leaders/" + l.name + " >/dev/null 2>&1 &")
	}
	for _, l := range languages(t) {
		shell.MustExit(1, "$BIN run -w 1 $M/leaders/"+l.name+" true")
	}
	shell.MustRun("kill -CONT " + leaders.pids)
	leaders.expect("ready", "leader", "deposed", "leader")
}

func TestTeamSharesADirectoryWithRoot(t *testing.T) {
	t.Parallel()
	shell := harness.Start(t, "lock").Shell(t)
	if r := shell.Run(asMember(1000) + "true"); r.Code != 0 {
		t.Skipf("cannot change the user: %s", r.Out)
	}
	for _, l := range languages(t) {
		for _, dir := range []string{"$M/" + l.name + "/orders", "$M/" + l.name + "/kept"} {
			shell.MustRun("install -d -m 2770 -g 50 " + dir)
			shell.MustRun(asMember(1000) + l.client + " lock " + dir + " first 600 / /")
			shell.MustRun("$BIN hold -q " + dir + "/held")
			if out := shell.MustExit(1, asMember(1001)+l.client+" lock "+dir+" held 0 / /"); !strings.Contains(out, "BusyError") {
				t.Errorf("during root's hold in %s, %s printed %q, want a BusyError", dir, l.name, out)
			}
		}
	}

	shell.MustRun("install -d -m 2775 -g 51 $M/other-team; install -d -m 3770 -g 50 $M/sticky")
	shell.MustExit(1, asMember(1000)+"$C client lock $M/other-team a 600 / /")
	shell.MustRun(asMember(1000) + "$C client lock $M/sticky a 600 / /")
	shell.MustExit(1, "getfattr -n user.lockfs.ephemeral $M/sticky")
	shell.MustExit(1, "getfattr -n user.lockfs.ephemeral $M/other-team")
}

func TestCommandsLockTheFileOfAnUnescapedKey(t *testing.T) {
	t.Parallel()
	shell := harness.Start(t, "lock").Shell(t)
	shell.MustRun("$C client lock $M/orders a 600 / /")
	shell.MustRun("$BIN hold -q $M/orders/order:7")
	for _, l := range languages(t) {
		mustFailWith(t, shell, l.client+" lock $M/orders order:7 0 / /", "BusyError")
	}
	shell.MustRun("$BIN hold --release $M/orders/order:7")

	vectors, err := readVectors(vectorsPath())
	if err != nil {
		t.Fatal(err)
	}
	paths := []string{"$M/order:7", "$M/orders", "$M/orders/order:7"}
	for _, v := range vectors {
		paths = append(paths, "$M/orders/"+v.Name)
	}
	for _, path := range paths {
		if out := shell.MustRun("$BIN run " + path + " true 2>&1"); out != "" {
			t.Errorf("run %s printed %q, want nothing", path, out)
		}
	}
}

func TestTimeoutUnderADirectoryLockLeavesNoFile(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	waiters := startClients(t, d, "lock $M/orders $L 2 $T/held /")
	waiters.expect("ready")
	shell.MustRun("$BIN hold -q $M/orders; touch $T/held")
	waiters.expect("ready", "LockTimeoutError")
	shell.WaitUntil(`[ -z "$(ls -A $M/orders)" ]`)
}

func TestKilledDaemonLeavesNoFileOfAWaiter(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	shell.MustRun("$C client lock $M/orders a 600 / /; $BIN hold -q $M/orders")
	waiter := d.Shell(t).Start("cat $M/orders/key@ex,create,key")
	shell.WaitUntil("test -e $M/orders/key")
	d.Kill()
	waiter.Wait()
	d.Start()
	shell.WaitUntil(`test -d $M/orders -a ! -e $M/orders/key`)
}
