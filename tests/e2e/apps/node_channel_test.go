package apps

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// nodeScript returns the command that runs a program in the directory node.
func nodeScript(t *testing.T, name string) string {
	t.Helper()
	needPrograms(t, "node")
	return "node " + top + "/tests/e2e/apps/node/" + name
}

func TestNodeHoldsMoreKeysThanItHasDescriptors(t *testing.T) {
	t.Parallel()
	script := nodeScript(t, "many-keys.mjs")
	harness.Start(t, "lock").MustRunScript(t, "ulimit -n 256; "+script+" 3000 1")
}

// The package keeps 1,024 directories attached.
func TestNodeHoldsKeysInMoreDirectoriesThanItKeepsAttached(t *testing.T) {
	t.Parallel()
	script := nodeScript(t, "many-keys.mjs")
	harness.Start(t, "lock").MustRunScript(t, "ulimit -n 256; "+script+" 1100 1100")
}

func TestNodeLocksThroughAReadOnlyMount(t *testing.T) {
	t.Parallel()
	script := nodeScript(t, "read-only-mount.mjs")
	shell := harness.Start(t, "lock").Shell(t)
	shell.MustRun("mkdir $T/volume")
	shell.MustRun(`unshare --mount sh -c "mount --bind -o ro $M $T/volume && ` + script + ` $M $T/volume"`)
}

func TestNodeWorkerLosesItsLocksWhenTerminated(t *testing.T) {
	t.Parallel()
	script := nodeScript(t, "terminated-worker.mjs")
	harness.Start(t, "lock").MustRunScript(t, script)
}

func TestNodeStopsTheThreadsOfEarlierLoads(t *testing.T) {
	t.Parallel()
	script := nodeScript(t, "many-loads.cjs")
	harness.Start(t, "lock").MustRunScript(t, script)
}

func TestNodeServesABurstBeyondTheDaemonsLimits(t *testing.T) {
	t.Parallel()
	script := nodeScript(t, "burst.mjs")
	harness.NeedMounts(t)
	for limit, argument := range map[string]string{"--max-locks=400": "hold", "--max-client-memory=1MiB": ""} {
		d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{limit}})
		d.Start()
		d.MustRunScript(t, script+" "+argument)
	}
}
