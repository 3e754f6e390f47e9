package apps

// These tests cover the ways in which the JVM's own file calls get a lock wrong.

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/jvm"
)

// runJavaCheck runs one check of a program such as Traps.java on a new mount.
func runJavaCheck(t *testing.T, class, check string) {
	t.Helper()
	command := java(t, class) + " " + check + " $M/orders"
	if out := harness.Start(t, "lock").MustRunScript(t, command); out != "ok\n" {
		t.Errorf("%s printed %q, want ok", check, out)
	}
}

// java.nio reports EAGAIN as the end of the file, so a waiting request looks granted.
func TestJavaWaitsForABusyKey(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Traps", "busy-key")
}

// An interrupt closes a FileChannel that is in use.
func TestJavaHolderSurvivesInterrupts(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Traps", "interrupted-holder")
}

// A waiting open ignores interrupts.
func TestJavaInterruptedWaitLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Waiters", "interrupted")
	runJavaCheck(t, "Waiters", "races")
}

// The collector closes a stream or a channel that nothing refers to.
func TestJavaLockSurvivesGarbageCollection(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Traps", "collector")
}

// A virtual thread keeps its carrier during an open.
func TestJavaCrowdDoesNotStallTheHolder(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Waiters", "futures")
	if jvm.Need(t).Version >= 21 { // see make test-runtimes
		const oneCarrier = "-Djdk.virtualThreadScheduler.parallelism=1 -Djdk.virtualThreadScheduler.maxPoolSize=1 "
		runJavaCheck(t, oneCarrier+"Waiters", "virtual-threads")
	}
}

// If the JVM hangs, other processes wait out the TTL of each waiter that the daemon has.
func TestJavaQueuesWaitersWithATTLOneAtATime(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Waiters", "ttls")
}

// A thread of the common pool runs other tasks while it waits for a CompletableFuture. The second
// setting stands for a pool that has reached its limit of threads.
func TestJavaTasksOfTheCommonPoolExcludeEachOther(t *testing.T) {
	t.Parallel()
	const setting = "-Djava.util.concurrent.ForkJoinPool.common."
	runJavaCheck(t, setting+"parallelism=2 CommonPool", "held-lock")
	runJavaCheck(t, setting+"parallelism=2 "+setting+"maximumSpares=0 CommonPool", "jdk-lock")
}

// The JVM turns SIGTERM into an orderly exit, during which a shutdown hook can still finish a block.
func TestJavaMarksTheValuesOfBlocksThatAnExitStops(t *testing.T) {
	t.Parallel()
	command := java(t, "Exit")
	shell := harness.Start(t, "lock").Shell(t)
	for _, invalidatesOnError := range []string{"true", "false"} {
		dir := "$M/" + invalidatesOnError + "/"
		shell.MustExit(143, command+" "+dir+" "+invalidatesOnError)
		for key, want := range map[string]string{
			"stopped": "valid=0", "stopped-after-renewal": "valid=0", "late-stopped": "valid=0",
			"finished": "valid=1", "late-finished": "valid=1", "shared": "valid=1",
		} {
			shell.MustRun("flock " + dir + key + " true") // This waits for the release.
			if status := shell.MustRun("cat " + dir + key + "@nl,status"); !strings.Contains(status, want) {
				t.Errorf("the status of %s is %q, want %s", dir+key, status, want)
			}
		}
	}
}

// A child that is starting closes its copies of the channel's descriptors.
func TestJavaWritesWhileChildrenStart(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Traps", "children")
}

// The package cannot help that the start hangs, and its README says so.
func TestJavaHearsOfALossWhileAChildCannotStart(t *testing.T) {
	t.Parallel()
	traps := java(t, "Traps")
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: guaranteeTTL}).Hosts[0]
	frozen := t.TempDir() + "/frozen"
	holder := startClientsOf(t, d, []language{{"java", traps}}, "frozen-daemon $M/orders "+frozen)
	holder.expect("held")

	d.Pause(t)
	writeFile(t, frozen, "")
	holder.expect("held", "lost")
	d.Continue()
	holder.expect("held", "lost", "started", "ok")
}

// Java opens files without O_CLOEXEC. The child outlives both a close and the JVM.
func TestJavaChildOfNativeCodeKeepsNoLock(t *testing.T) {
	t.Parallel()
	needPrograms(t, "gcc")
	traps, dir := java(t, "Traps"), t.TempDir()
	writeFile(t, dir+"/child.c", `#include <stdlib.h>
__attribute__((constructor)) static void start(void) { system("sleep 600 >/dev/null 2>&1 & echo $! >child.pid"); }
`)
	shell := harness.Start(t, "lock").Shell(t)
	shell.MustRun("cd " + dir + "; gcc -w -shared -fPIC -o child.so child.c")
	shell.MustRun(traps + " native-child $M/orders $PWD/child.so")
	shell.MustRun("flock -w 60 $M/orders/unclosed true")
	shell.MustRun("kill $(cat child.pid)")
}

// Java has an errno only as the C library's text for it, which is translated.
func TestJavaErrorsInATranslatedLocale(t *testing.T) {
	t.Parallel()
	const inGerman = "env LC_ALL=C.UTF-8 LANGUAGE=de "
	if out, _ := exec.Command("sh", "-c", inGerman+"cat /missing").CombinedOutput(); !strings.Contains(string(out), "nicht gefunden") {
		t.Skipf("needs the C library's German messages, as in Debian's libc-l10n; cat printed %q", out)
	}
	german := []language{{"java", inGerman + java(t, "Client")}}
	client := german[0].client
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--drain", "10m", "--max-value", "4096"}})
	d.Start()
	shell := d.Shell(t)
	shell.MustRun("mkdir $M/used; echo 5 >$M/used/a")
	shell.MustRun(client + " lock $M/orders a 600 / /")

	holder := startClientsOf(t, d, german, "lock $M/orders a 600 / /never")
	holder.expect("ready", "held")
	mustFailWith(t, shell, client+" lock $M/orders a 0 / /", "BusyError")
	mustFailWith(t, shell, client+" lock $M/orders a 0.1 / /", "LockTimeoutError")
	mustFailWith(t, shell, client+" lock $T/orders a 600 / /", "NotMountedError")
	mustFailWith(t, shell, fmt.Sprintf("%s exchange $M/kept a %s", client, strings.Repeat("00", 5000)), "max-value")

	d.Terminate()
	shell.WaitUntil("! flock -n $M/used/a true")
	mustFailWith(t, shell, client+" lock $M/orders b 600 / /", "DisconnectedError", "is shutting down")
	d.Kill()
	holder.expect("ready", "held", "LostError")
	mustFailWith(t, shell, client+" lock $M/orders b 600 / /", "DisconnectedError", "has exited")
}
