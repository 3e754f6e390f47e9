package apps

import (
	"cmp"
	"os"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// runPythonTests runs a file of unit tests, with a mount in $M.
func runPythonTests(t *testing.T, file string) {
	t.Helper()
	needPrograms(t, "python3")
	out := harness.Start(t, "lock").MustRunScript(t, python()+" -W error "+top+"/tests/e2e/apps/python/"+file+" -v")
	if !strings.Contains(out, "\n\nOK") || strings.Contains(out, "Traceback") { // errors in threads are only logged
		t.Errorf("%s failed or logged a traceback:\n%s", file, out)
	}
}

// runNodeTests is like runPythonTests.
func runNodeTests(t *testing.T, file string) {
	t.Helper()
	needPrograms(t, "node")
	runner := cmp.Or(os.Getenv("LOCKFS_TEST_JS_RUNNER"), "node") // see tests/system/runtimes
	harness.Start(t, "lock").MustRunScript(t, runner+" "+top+"/tests/e2e/apps/node/"+file)
}

func TestPythonLeaderStopsWhenAsked(t *testing.T) {
	t.Parallel()
	runPythonTests(t, "test_leaders.py")
}

func TestNodeLeaderStopsWhenAsked(t *testing.T) {
	t.Parallel()
	runNodeTests(t, "leaders.test.mjs")
}

func TestPythonNamesTheCauseOfALoss(t *testing.T) {
	t.Parallel()
	runPythonTests(t, "test_losses.py")
}

func TestNodeNamesTheCauseOfALoss(t *testing.T) {
	t.Parallel()
	runNodeTests(t, "losses.test.mjs")
}

func TestPythonReportsTheErrorsOfItsThreads(t *testing.T) {
	t.Parallel()
	runPythonTests(t, "test_thread_errors.py")
}

func TestNodeReportsTheEndOfItsThreads(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	d := harness.Start(t, "lock")
	for _, place := range []string{"main", "worker"} {
		d.MustRunScript(t, "node "+top+"/tests/e2e/apps/node/thread-errors.mjs "+place)
	}
}
