package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestValuesPageWithBusyBox runs the manual's pages on values and events with Alpine's basic commands.
func TestValuesPageWithBusyBox(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "busybox")
	busybox, err := exec.LookPath("busybox")
	fixture.Must(t, err)
	dir := t.TempDir()
	for _, command := range strings.Fields("cat cp dd echo grep head mkdir paste sed tee touch true uname") {
		fixture.Must(t, os.Symlink(busybox, filepath.Join(dir, command)))
	}

	pages := manualPages(t, "../../../cmd/manual")
	for _, name := range []string{"values.md", "notifications.md"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, ok := pages[name]
			if !ok {
				t.Fatalf("%s has no console blocks", name)
			}
			p.steps = slices.Insert(p.steps, 0,
				step{command: "PATH=" + dir + ":$PATH"},
				step{command: "cat --help 2>&1 | grep -o ^BusyBox", output: []string{"BusyBox"}})
			runPage(t, p)
		})
	}
}
