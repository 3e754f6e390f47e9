package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// A correction is a patch to the last release's manual or examples. It is needed where the current
// version does not behave as the old text says.
type correction struct {
	old, new string
	reason   string // quote from the upgrade notes; empty if the old page was simply wrong
}

// corrections applies to release 0.13. Empty it when you record the next one.
var corrections = []correction{
	{
		old:    `sh -c '{ echo KEEP_DAYS=3; sh -c "kill \$\$"; } > /locks/app.env'`,
		new:    `sh -c '(set -e; echo KEEP_DAYS=3; sh -c "kill \$\$") > /locks/app.env'`,
		reason: "A killed step may not discard the output of a function or a `{ …; }` group",
	},
	{
		old:    "$ true >/locks/backup",
		new:    "$ lockfs jobs --reset /locks/backup",
		reason: "Emptying a job's file neither lets it run again nor clears its failure",
	},
	{
		old:    "$ lockfs run --once-per 1d --retry-failed /locks/export -- true",
		new:    "$ lockfs jobs --reset /locks/export\n$ lockfs run --once-per 1d /locks/export -- true",
		reason: "exits with code 65 if its host has run another command",
	},
}

func TestUpgradeNotesExplainEveryCorrection(t *testing.T) {
	text, err := os.ReadFile("../../../cmd/manual/upgrading.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range corrections {
		if !strings.Contains(strings.Join(strings.Fields(string(text)), " "), c.reason) {
			t.Errorf("upgrading.md does not say %q", c.reason)
		}
	}
}

// correctedCheckout extracts the last release's files that match the pattern into a directory, and
// returns that directory. It applies the text replacements in the corrections table, which adapt
// the old manual to the current version.
func correctedCheckout(t *testing.T, pattern string) string {
	dir := released.Last.Checkout(t, pattern)
	err := filepath.WalkDir(dir, func(path string, entry os.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		text, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		corrected := string(text)
		for _, c := range corrections {
			corrected = strings.ReplaceAll(corrected, c.old, c.new)
		}
		return os.WriteFile(path, []byte(corrected), 0)
	})
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestReleasedManuals runs the manual of the last release against the current binary, as
// TestManual does for the current manual. It skips the pages that TestManual runs.
func TestReleasedManuals(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	seen := map[string]bool{}
	for _, p := range manualPages(t, "../../..") {
		seen[fmt.Sprint(p)] = true
	}
	for name, p := range manualPages(t, correctedCheckout(t, "*.md")) {
		if !seen[fmt.Sprint(p)] {
			t.Run(name, func(t *testing.T) { t.Parallel(); runPage(t, p) })
		}
	}
}

func TestReleasedExamples(t *testing.T) {
	fixture.NeedRoot(t)
	t.Parallel()
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "getfattr", "inotifywait", "perl")
	run := exec.Command(filepath.Join(correctedCheckout(t, "examples"), "examples/run.sh"))
	run.Env = append(os.Environ(), "LOCKFS_BIN="+filepath.Join(publicBinary(t), "lockfs"))
	if out, err := run.CombinedOutput(); err != nil {
		t.Errorf("the release's examples failed: %v\n%s", err, out)
	}
}
