package upgrade

import (
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// TestEntryThatCrashesLeavesAWayOut runs a binary with a planted bug that crashes on one log entry.
// The binary must name that entry at every start, and be able to save a snapshot of the state
// before it. A fixed binary must then apply the whole log.
func TestEntryThatCrashesLeavesAWayOut(t *testing.T) {
	t.Parallel()
	faulty := released.BuildFaulty(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Program: faulty})
	d.Start()
	d.MustRunScript(t, "echo kept >$M/before; ! mkdir $M/fatal")
	message := regexp.MustCompile(`entry (\d+) of the log triggers a bug in this version of lockfs \(planted\).* fixed.* snapshot save`)
	code := d.WaitExit(exitTime)
	entry := message.FindStringSubmatch(d.Log())
	if code != 70 || entry == nil {
		t.Fatalf("exit code %d:\n%s", code, d.Log())
	}
	if r := d.MustRefuse(); r.Code != 70 || !strings.Contains(r.Out, entry[0]) {
		t.Fatalf("the next start exits with %d:\n%s", r.Code, r.Out)
	}

	saved := d.MustRunScript(t, faulty+" snapshot save --data-dir $T/data $T/snapshot")
	if !regexp.MustCompile(`ends before entry ` + entry[1] + `, .* left out: [1-9]`).MatchString(saved) {
		t.Errorf("snapshot save says: %s", saved)
	}
	d.MustRunScript(t, faulty+" snapshot restore --data-dir $T/restored $T/snapshot")
	d.Start("--data-dir", d.Dir+"/restored")
	d.MustRunScript(t, "flock $M/before grep -x kept $M/before && test ! -e $M/fatal")
	stop(t, d)

	d.SetProgram("")
	d.Start()
	d.MustRunScript(t, "flock $M/before grep -x kept $M/before && test -d $M/fatal")
}
