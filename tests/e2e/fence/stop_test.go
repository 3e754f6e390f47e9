package fence

import (
	"os"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// The guards work in the data directory, so its disk cannot be unmounted until they have exited. A
// guard that is left behind needs only milliseconds for that, so the test stops several daemons.
func TestGuardsExitBeforeADaemonThatStops(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	d.ExpectFenceGuard() // or WaitExit would wait for the guards itself
	for range 20 {
		d.Start()
		d.MustRunScript(t, functions+"\nfence kill; flock $M/kill/a true")
		status := d.Status()
		guards := map[string]string{}
		for _, field := range []string{"default-guard-pid", "guard-pid"} {
			guards[field] = "/proc/" + status[field] + "/cwd"
			if _, err := os.Readlink(guards[field]); err != nil {
				t.Fatalf("%s is not running: %v", field, err)
			}
		}

		d.Terminate()
		if code := d.WaitExit(harness.LongTTL); code != 0 {
			t.Fatalf("the daemon exited with %d:\n%s", code, d.Log())
		}
		for field, link := range guards {
			if dir, err := os.Readlink(link); err == nil {
				t.Errorf("%s still uses %s after the daemon has exited", field, dir)
			}
		}
	}
}
