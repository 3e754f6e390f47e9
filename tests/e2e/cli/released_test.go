package cli

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// A correction is a patch to a past release's manual or examples. It is needed where the current
// version does not behave as the old text says.
type correction struct {
	old, new string
	reason   string // quote from the upgrade notes; empty if the old page was simply wrong
}

var corrections = []correction{
	{"has format level 2, the newest", "has format level 5, the newest", "A new cluster has the newest level"},
	{"has format level 3, the newest", "has format level 5, the newest", "A new cluster has the newest level"},
	{"has format level 4, the newest", "has format level 5, the newest", "A new cluster has the newest level"},
	{"/db/orders is awaited EX by …\n    held up by", "… waits for EX on /db/orders …\n    blocked by", "The wording of `lockfs why`"},
	{"it has another generation than --if says", "the value has changed: its generation does not match --if", "Many messages were reworded"},
	{"It has the log of this host to its end: entry … of term …. Without a majority the", "It contains this host's entire log: entry … of term …. Without a majority, the", "Many messages were reworded"},
	{"its time to live is over", "its TTL expired", "Many messages were reworded"},
	{" was ended; see lockfs status", " was terminated; see lockfs status", "Many messages were reworded"},
	{"knows nothing from before", "has no history before", "Many messages were reworded"},
	{"token=… size=0\n", "token=… size=0 valid=1\n", "the field `valid` to a feed's `granted` line"},
	{"$ exec 9<&-; wait\n", "$ exec 9<&-; wait $!\n", ""}, // a plain wait also waits for the daemon, in every version
	// The surviving host logs its lost session after one TTL, during whichever step is running.
	{"rm -r data1 data2\n```", "rm -r data1 data2\n… level=ERROR msg=\"session lost, and all its locks with it\" …\n```", ""},
	// A read without a lock may miss what another host has just written.
	{"greeting\n$ cat host3/", "greeting\n$ flock host3/greeting cat host3/", ""},
	{"orders\n$ cat host3/", "orders\n$ flock host3/orders cat host3/", ""},
}

func TestUpgradeNotesExplainEveryCorrection(t *testing.T) {
	var text []byte
	for _, name := range []string{"upgrading.md", "versions.md"} {
		page, err := os.ReadFile("../../../cmd/manual/" + name)
		if err != nil {
			t.Fatal(err)
		}
		text = append(text, page...)
	}
	for _, c := range corrections {
		if !strings.Contains(strings.Join(strings.Fields(string(text)), " "), c.reason) {
			t.Errorf("neither upgrading.md nor versions.md says %q", c.reason)
		}
	}
}

// correctedCheckout extracts the files of a release that match the pattern into a directory, and
// returns that directory. It applies the text replacements in the corrections table, which adapt
// the old manual to the current version.
func correctedCheckout(t *testing.T, v released.Version, pattern string) string {
	dir := v.Checkout(t, pattern)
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

// TestReleasedManuals runs the manual of each past release against the current binary, as
// TestManual does for the current manual. A page that several versions share runs only once.
func TestReleasedManuals(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	seen := map[string]bool{}
	for _, p := range manualPages(t, "../../..") {
		seen[fmt.Sprint(p)] = true
	}
	for _, v := range slices.Backward(released.Tested) {
		for name, p := range manualPages(t, correctedCheckout(t, v, "*.md")) {
			if !seen[fmt.Sprint(p)] {
				seen[fmt.Sprint(p)] = true
				t.Run(v.Name+"/"+name, func(t *testing.T) { t.Parallel(); runPage(t, p) })
			}
		}
	}
}

func TestReleasedExamples(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "getfattr", "inotifywait", "perl")
	for _, v := range released.Tested {
		t.Run(v.Name, func(t *testing.T) {
			t.Parallel()
			run := exec.Command(filepath.Join(correctedCheckout(t, v, "examples"), "examples/run.sh"))
			run.Env = append(os.Environ(), "LOCKFS_BIN="+filepath.Join(publicBinary(t), "lockfs"))
			if out, err := run.CombinedOutput(); err != nil {
				t.Errorf("the release's examples failed: %v\n%s", err, out)
			}
		})
	}
}
