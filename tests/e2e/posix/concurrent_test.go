package posix

import (
	"fmt"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestConcurrentNameChanges runs two processes on each of three hosts, all changing the same names
// concurrently. Their calls may return only results that are possible on a local disk. To validate
// its own expectations, the test first runs the same processes on a local disk.
func TestConcurrentNameChanges(t *testing.T) {
	t.Parallel()
	daemons := startHosts(t)
	for _, view := range []string{"native", "posix", "lock"} {
		for _, kind := range []string{"create", "exclusive", "replace", "directory"} {
			t.Run(view+"/"+kind, func(t *testing.T) {
				local := t.TempDir()
				dirs := map[string]string{"native": t.TempDir(), "posix": "$P/" + kind + ".posix", "lock": "$M/" + kind + ".lock"}
				dir, shells := dirs[view], make([]*harness.Shell, 6)
				for i := range shells {
					shells[i] = daemons[i%len(daemons)].Shell(t)
				}

				shells[0].MustRun(fmt.Sprintf("mkdir -p %[1]s; echo a > %[1]s/config", dir))
				for _, s := range shells {
					s.MustRun(fmt.Sprintf("until test -s %s/config; do sleep 0.01; done", dir))
				}

				var running []*harness.Pending
				for i, s := range shells {
					running = append(running, s.Start(fmt.Sprintf("$C concurrent-task %s %d %s %s %c", kind, harness.Rounds(50), dir, local, 'a'+i)))
				}
				for _, p := range running {
					if r := p.WaitWithin(3 * time.Minute); r.Code != 0 {
						t.Errorf("exit code %d\n%s", r.Code, r.Out)
					}
				}
			})
		}
	}
}
