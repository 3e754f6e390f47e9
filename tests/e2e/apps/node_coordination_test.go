package apps

import (
	"cmp"
	"fmt"
	"os"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestNodeCoordination(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.NeedMounts(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--deadlock-wait", "1s"}})
	d.Start()
	runner := cmp.Or(os.Getenv("LOCKFS_TEST_JS_RUNNER"), "node") // see tests/system/runtimes
	d.MustRunScript(t, runner+" "+top+"/tests/e2e/apps/node/coordination.test.mjs")
}

func TestNodeConversionGivesUpOnAFrozenDaemon(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--session-ttl", "5m"}})
	d.Start()
	dir := t.TempDir()
	program := clients{t: t, logs: map[string]string{"node": dir + "/log"}}
	d.Shell(t).MustRun(fmt.Sprintf(": >%s/log; FROZEN=%[1]s/frozen node %s/tests/e2e/apps/node/peer.mjs abandon $M/kept >>%[1]s/log 2>&1 &", dir, top))
	program.expect("held")

	d.Pause(t)
	defer d.Continue()
	writeFile(t, dir+"/frozen", "")
	want := []string{"held", "LockTimeoutError", "LostError", "LostError"}
	program.expect(want...)
	d.Continue()
	program.expect(append(want, "LostError")...)
}

func TestNodeLeaderOutlastsALackOfDescriptors(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.Start(t, "lock").MustRunScript(t, "ulimit -n 256; node "+top+"/tests/e2e/apps/node/no-descriptors.mjs")
}

func TestNodeSharesAKeyThatItCannotWrite(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	shell := harness.Start(t, "lock").Shell(t)
	if r := shell.Run(asMember(1000) + "true"); r.Code != 0 {
		t.Skipf("cannot change the user: %s", r.Out)
	}
	shell.MustRun("install -d -o 1000 $M/kept; echo 5 >$M/kept/a; chown 0 $M/kept/a; chmod 644 $M/kept/a")
	shell.MustRun(asMember(1000) + "node " + top + "/tests/e2e/apps/node/peer.mjs read-only $M/kept")
}
