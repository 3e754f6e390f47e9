package process

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestDeadlockWithInheritedLock has a shell wait for its own lock. Other processes have inherited
// the lock and could release it, so the deadlock is not certain. The request must still fail with
// EDEADLK after --deadlock-wait.
func TestDeadlockWithInheritedLock(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	d.Start("--deadlock-wait", "500ms")
	for name, script := range map[string]string{
		"a child in the background": `exec 9<>$M/a; sleep 1000 & echo x > $M/a`,
		"below timeout":             `exec 9<>$M/a; timeout 1000 bash -c 'echo x > $M/a' || true`,
		"both":                      `exec 9<>$M/a; sleep 1000 & timeout 1000 bash -c 'echo x > $M/a' || true`,
	} {
		s := d.Shell(t)
		s.MustRun(`touch $M/a`)
		if out := s.Start(script).WaitWithin(time.Minute).Out; !strings.Contains(out, "deadlock") {
			t.Errorf("%s: output = %q, want a deadlock error", name, out)
		}
		s.Kill()
	}
}
