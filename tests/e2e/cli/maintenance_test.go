package cli

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMaintenanceNeedsFormatLevel6(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	d.PrepareOldCluster(5)
	d.Start()
	out := d.MustRunScript(t, `mkdir $M/web; echo 10.0.0.1:80 >$M/web/a; $BIN maintenance $M/web/a reason 2>&1; test $? = 65`)
	if !strings.Contains(out, "the format level of the cluster is too low") {
		t.Errorf("at format level 5, lockfs maintenance printed %q, want it to name the level as the cause", out)
	}
}
