package apps

import (
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestEachPackageTakesALock checks that a key is busy for other programs while a package holds it,
// and free afterward. It is part of make test, so a missing runtime skips only its own language.
func TestEachPackageTakesALock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	for _, l := range []struct{ name, runtime, client string }{
		{"go", "go", "$C client"},
		{"python", "python3", python() + " " + top + "/tests/e2e/apps/python/client.py sync"},
		{"node", "node", "node " + top + "/tests/e2e/apps/node/client.mjs"},
	} {
		t.Run(l.name, func(t *testing.T) {
			fixture.NeedPrograms(t, l.runtime)
			dir, shell := t.TempDir(), d.Shell(t)
			log := filepath.Join(dir, "log")
			holder := clients{t: t, logs: map[string]string{l.name: log}}
			tryLock := "$BIN run -n $M/" + l.name + "/1234 true"

			shell.MustRun("cd " + dir + " && touch log start")
			shell.MustRun(l.client + " lock $M/" + l.name + " 1234 60 start end >log 2>&1 &")
			holder.expect("ready", "held")
			shell.MustExit(1, tryLock)

			shell.MustRun("touch end; wait $!")
			holder.expect("ready", "held", "released")
			shell.MustRun(tryLock)
		})
	}
}
