package apps

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestPythonRegistersMembers(t *testing.T) {
	t.Parallel()
	runPythonTests(t, "test_registration.py")
}

// memberScenario returns the command for a scenario of python/member_processes.py.
func memberScenario(arguments string) string {
	return python() + " " + top + "/tests/e2e/apps/python/member_processes.py " + arguments
}

func TestPythonMembersThroughForksAndAFreeze(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: 5 * time.Minute}).Hosts[0]
	defer d.Continue()
	for _, arguments := range []string{"fork_child $M/a", "outlive_parent $M/b", fmt.Sprintf("frozen_daemon $M/c %d", d.PID())} {
		// cat waits for a child that outlives its parent.
		if out := d.MustRunScript(t, memberScenario(arguments)+" 2>&1 | cat"); out != "ok\n" {
			t.Errorf("%s printed %q, want ok", arguments, out)
		}
	}
}

func TestPythonMemberOutlastsARestart(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	for name, stop := range map[string]func(*harness.Daemon){
		"crash": (*harness.Daemon).Kill,
		"clean stop": func(d *harness.Daemon) {
			d.Terminate()
			d.WaitExit(time.Minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			noDrain := func(int, string) []string { return []string{"--drain", "0"} } // its holder does not yield
			d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, TTL: guaranteeTTL, Args: noDrain}).Hosts[0]
			shell := d.Shell(t)
			shell.MustRun(memberScenario("restart $M/web $T >$T/out 2>&1 &"))
			shell.WaitUntil("test -e $T/stop -o -s $T/out")
			stop(d)
			shell.WaitUntil("test -e $T/start -o -s $T/out")
			d.Start()
			shell.WaitUntil("test -s $T/out")
			if out := shell.MustRun("wait; cat $T/out"); strings.TrimSpace(out) != "ok" {
				t.Errorf("the scenario printed %q, want ok", out)
			}
		})
	}
}
