package apps

import (
	"fmt"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// The program makes the assertions, and prints each step when it is ready for it.
func TestNodeMemberAndFollowerOutlastOutages(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "node")
	d := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: guaranteeTTL}).Hosts[1]
	defer d.Continue()
	shell := d.Shell(t)
	stop := func() {
		d.Terminate()
		d.WaitExit(time.Minute)
	}
	actions := map[string]func(){
		"start": func() { d.Start() }, "stop": stop, "kill": d.Kill,
		"pause": func() { d.Pause(t) }, "continue": d.Continue, "done": func() {},
	}

	stop()
	log := t.TempDir() + "/log"
	writeFile(t, log, "")
	shell.MustRun(fmt.Sprintf("node %s/tests/e2e/apps/node/member-outages.mjs >>%s 2>&1 & true", top, log))
	program := clients{t: t, logs: map[string]string{"node": log}}
	steps := []string{"start", "stop", "start", "kill", "start", "pause", "continue", "done"}
	for i, step := range steps {
		program.expect(steps[:i+1]...)
		actions[step]()
	}
}
