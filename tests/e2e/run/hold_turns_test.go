package run

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestParallelStepsTakeTurnsWithTheirHold stalls one `lockfs hold` while it is attached to the hold,
// by making it print to a full pipe. The owner's other steps must wait for it.
func TestParallelStepsTakeTurnsWithTheirHold(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := newSite(t)
	slow, other := s.shell(d), s.shell(d)
	slow.MustRun(holdPrelude + "as one hold $M/staging; mkfifo pipe")
	other.MustRun(holdPrelude + "await count 1 staging hold")
	for _, flags := range []string{"--for 2h", "--release"} {
		slow.MustRun("exec 7<>pipe; dd if=/dev/zero of=pipe bs=4096 oflag=nonblock 2>/dev/null || true")
		slow.MustRun("as one hold $M/staging --for 1h >pipe 2>&1 & await count 1 staging held")
		step := other.Start("as one hold $M/staging " + flags)
		mustContain(t, slow.MustExit(1, "as one hold -n $M/staging"), "another process is using your hold")
		step.MustWait(500 * time.Millisecond)
		slow.MustRun("dd if=pipe of=/dev/null bs=1M count=1; wait $!")
		if r := step.Wait(); r.Code != 0 {
			t.Fatalf("hold %s: exit code %d, want 0\n%s", flags, r.Code, r.Out)
		}
	}
}
