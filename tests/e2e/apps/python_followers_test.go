package apps

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestPythonFollowers(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.Start(t, "lock")
	out := d.MustRunScript(t, python()+" -W error "+top+"/tests/e2e/apps/python/test_followers.py -v")
	if !strings.Contains(out, "\n\nOK") || strings.Contains(out, "Traceback") {
		t.Errorf("test_followers.py failed or logged a traceback:\n%s", out)
	}
}
