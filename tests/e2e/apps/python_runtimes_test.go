package apps

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// runPythonScenario runs one scenario of python/runtimes.py.
func runPythonScenario(t *testing.T, d *harness.Daemon, interpreter, arguments string) {
	t.Helper()
	command := fmt.Sprintf("PYTHONPATH=%[1]s/fs/python %[2]s -B %[1]s/tests/e2e/apps/python/runtimes.py %[3]s", top, interpreter, arguments)
	if out := d.MustRunScript(t, command); out != "ok\n" {
		t.Errorf("%s printed %q, want ok", arguments, out)
	}
}

func TestPythonWaitersYieldToOtherGreenlets(t *testing.T) {
	t.Parallel()
	const interpreter = "/usr/bin/python3" // the one for which apt installs these modules
	if err := exec.Command(interpreter, "-c", "import gevent, eventlet").Run(); err != nil {
		t.Skip("needs python3-gevent and python3-eventlet")
	}
	d := harness.Start(t, "lock")
	for _, library := range []string{"gevent", "eventlet"} {
		for _, order := range []string{"patch-first", "import-first"} {
			runPythonScenario(t, d, interpreter+" -W ignore", fmt.Sprintf("greenlets $M/%[1]s-%[2]s %[1]s %[2]s", library, order))
		}
	}
}

func TestPythonSurvivesForksAndShutdown(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.Start(t, "lock")
	for _, scenario := range []string{"fork_without_hooks", "detach", "after_main_thread", "exit_inside_block"} {
		runPythonScenario(t, d, "python3", scenario+" $M/"+scenario)
	}
}

func TestPythonChannel(t *testing.T) {
	t.Parallel()
	runPythonTests(t, "test_channel.py")
}

func TestPythonHoldsMoreKeysThanItHasDescriptors(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	runPythonScenario(t, harness.Start(t, "lock"), "python3", "many_keys $M/orders 3000 256")
}

func TestPythonLocksThroughAReadOnlyBindMount(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d, volume := harness.Start(t, "lock"), t.TempDir()
	d.MustRunScript(t, "mkdir $M/orders && printf 1 >$M/orders/a && mount --bind -o ro $M/orders "+volume)
	defer d.MustRunScript(t, "umount --lazy "+volume)
	runPythonScenario(t, d, "python3", "read_only_mount $M/orders "+volume)
}

func TestPythonLocksAfterAChangeOfUser(t *testing.T) {
	fixture.NeedRoot(t)
	t.Parallel()
	needPrograms(t, "python3")
	runPythonScenario(t, harness.Start(t, "lock"), "python3", "change_user $M/orders")
}

func TestPythonTimeoutExpiresWhileDaemonIsFrozen(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.Start(t, "lock")
	runPythonScenario(t, d, "python3", fmt.Sprintf("frozen_daemon $M/orders %d", d.PID()))
}

func TestPythonConversionExpiresWhileDaemonIsFrozen(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: 5 * time.Minute}).Hosts[0]
	runPythonScenario(t, d, "python3", fmt.Sprintf("frozen_conversion $M/orders %d", d.PID()))
	runPythonScenario(t, d, "python3", fmt.Sprintf("abandoned_conversion $M/orders %d", d.PID()))
}

func TestPythonCoordination(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--deadlock-wait", "2s"}})
	d.Start()
	for _, class := range []string{"Fake", "Mounted"} {
		out := d.MustRunScript(t, python()+" -W error "+top+"/tests/e2e/apps/python/test_coordination.py -v "+class)
		if !strings.Contains(out, "\n\nOK") || strings.Contains(out, "Traceback") { // errors in threads are only logged
			t.Errorf("%s failed or logged a traceback:\n%s", class, out)
		}
	}
}

func TestPythonKeepsItsLockAfterASurvivedOutage(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	// The outage ends with a fifth of the TTL left, in which the host must renew its lease.
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: 30 * time.Second})
	defer c.Hosts[0].Continue()
	runPythonScenario(t, c.Hosts[1], "python3", fmt.Sprintf("survived_outage $M/orders %d", c.Hosts[0].PID()))
}
