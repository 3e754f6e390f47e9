package apps

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startNode starts the Node.js client in the background; see language for its commands.
func startNode(t *testing.T, d *harness.Daemon, command string) clients {
	t.Helper()
	fixture.NeedPrograms(t, "node")
	log := t.TempDir() + "/log"
	writeFile(t, log, "")
	d.Shell(t).MustRun(fmt.Sprintf("node %s/tests/e2e/apps/node/client.mjs %s >>%s 2>&1 & true", top, command, log))
	return clients{t: t, logs: map[string]string{"node": log}}
}

// A successor does not wait for a leader whose lease has expired, so the loss itself is too late.
func TestNodeLeaderStepsDownBeforeItsLeaseExpires(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: 10 * time.Second})
	leader := startNode(t, c.Hosts[1], "lead $M/leaders a")
	leader.expect("ready", "leader")

	c.Hosts[1].Pause(t)
	defer c.Hosts[1].Continue()
	leader.expect("ready", "leader", "deposed: this host's lease is about to expire")
}

func TestNodeStaysIdleAtTheMemoryLimit(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "node")
	args := func(int, string) []string { return []string{"--max-client-memory", "1MiB"} }
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Args: args}).Hosts[0]
	d.MustRunScript(t, "node "+top+"/tests/e2e/apps/node/memory-limit.mjs")
}

func TestFeedSurvivesReload(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	shell.MustRun("exec 7<$M/.lock@events,feed=1 8<$M/a@ex,create,async,feed=1,tag=1")
	shell.MustRun("exec 9<$M/a@ex,async,nodlckwt,feed=1,tag=2,grace=2")

	d.TakeOver()
	shell.MustRun("grep -q '^granted tag=1 ' <&7")
	shell.MustRun("exec 8<&-")
	shell.MustRun("grep -q '^granted tag=2 ' <&7")

	// The promise of a grace period keeps the revoked lock from others until it is closed.
	shell.MustRun("$BIN revoke $M/a 7<&- 9<&- >/dev/null 2>&1 & true")
	shell.MustRun("grep -q '^lost tag=2' <&7")
	shell.MustExit(1, "cat $M/a@ex,wait=0 9<&-")
	shell.MustRun("exec 7<&- 9<&-")
	shell.MustRun("cat $M/a@ex")
}

func TestNodeKeepsItsLockThroughAnOutageWhenLinearizable(t *testing.T) {
	t.Parallel()
	args := func(int, string) []string { return []string{"--linearizable"} }
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: harness.LongTTL, Hosts: 2, Voters: 1, Args: args})
	holder := startNode(t, c.Hosts[1], "lock $M/orders a 600 / $T/end")
	holder.expect("ready", "held")

	c.Hosts[0].Pause(t)
	defer c.Hosts[0].Continue()
	c.Hosts[1].MustRunScript(t, "touch $T/end")
	holder.expect("ready", "held", "released")
}

// TestTryLockWithAFeedDoesNotWaitInOpen checks that try-locks on a silent host's keys occupy none of
// the package's threads: the open succeeds, and the refusal comes through the feed.
func TestTryLockWithAFeedDoesNotWaitInOpen(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	holder := c.Hosts[1].Shell(t)
	holder.MustRun("exec 9<$M/a@ex,create")
	c.Hosts[1].Pause(t)

	shell := c.Hosts[0].Shell(t)
	shell.MustRun("exec 8<$M/.lock@events,feed=1 9<$M/a@ex,create,async,wait=0,feed=1,tag=1")
	shell.MustRun(fmt.Sprintf("grep -qx 'failed tag=1 errno=%d' <&8", int(syscall.EAGAIN)))
	c.Hosts[1].Continue()
}

// TestWriteWithReplaceStartsANewValue closes the descriptor right after a write, as happens when the
// writer is killed.
func TestWriteWithReplaceStartsANewValue(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	shell.MustRun("echo 1000000 >$M/a; exec 9<>$M/a@ex,replace")
	d.TakeOver()
	shell.MustRun("{ printf 2; printf 5; } >&9; exec 9>&-")
	if got := shell.MustRun("cat $M/a; stat -c :%s $M/a"); got != "25:2\n" {
		t.Errorf("value and size = %q, want 25:2", got)
	}
}

func TestNodeOutlivesItsWorkingDirectory(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "node")
	d := harness.Start(t, "lock")
	for _, state := range []string{"warm", "unused", "cold"} {
		d.MustRunScript(t, "mkdir $T/release && env -C $T/release node "+top+"/tests/e2e/apps/node/deleted-directory.mjs "+state)
	}
}

// A container's mount of a subdirectory has no .lockfs.
func TestNodeSeesHoldersThroughAMountOfASubdirectory(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "node")
	shell := harness.Start(t, "lock").Shell(t)
	shell.MustRun("mkdir $M/kept $T/kept; touch $M/kept/free; $BIN hold -q $M/kept/held")
	command := "node " + top + "/tests/e2e/apps/node/client.mjs locked $T/kept held free missing"
	out := shell.MustRun(`unshare --mount sh -c "mount --bind $M/kept $T/kept && ` + command + `"`)
	if want := "ready\ntrue\nfalse\nfalse\n"; out != want {
		t.Errorf("locked printed %q, want %q", out, want)
	}
}

// TestNodeGetsALateFirstLock starts the package's threads a whole lease after the process. Under Bun
// and Deno, their clocks then lag behind by that much.
func TestNodeGetsALateFirstLock(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "node")
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: 5 * time.Second}).Hosts[0]
	program := t.TempDir() + "/late.mjs"
	writeFile(t, program, `import { Locks } from "`+top+`/fs/node/lockfs.js";
		await new Promise((resume) => setTimeout(resume, 6000));
		await new Locks(process.env.M + "/orders").using("a", { timeout: 30000 }, () => {});`)
	d.MustRunScript(t, "node "+program)
}
