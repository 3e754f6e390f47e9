package boottime

import (
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"
)

// TestClockAndTimerCountSuspendedTime reruns itself in a time namespace whose clocks read as they
// would after a long suspend. A lease on the monotonic clock would survive that suspend.
func TestClockAndTimerCountSuspendedTime(t *testing.T) {
	const suspended = 20 * 365 * 24 * time.Hour // longer than any uptime
	if os.Getenv("LOCKFS_TEST_SUSPENDED") == "" {
		offset := fmt.Sprintf("--boottime=%.0f", suspended.Seconds())
		if out, err := exec.Command("unshare", "--time", "--fork", offset, "true").CombinedOutput(); err != nil {
			t.Skipf("needs permission to create a time namespace (%v: %s)", err, out)
		}
		t.Setenv("LOCKFS_TEST_SUSPENDED", "1")
		child := exec.Command("unshare", "--time", "--fork", offset, os.Args[0], "-test.run=^"+t.Name()+"$", "-test.timeout=1m")
		if out, err := child.CombinedOutput(); err != nil {
			t.Fatalf("in the time namespace: %v\n%s", err, out)
		}
		return
	}

	if now := Now(); now < suspended {
		t.Fatalf("Now = %v after a suspend of %v", now, suspended)
	}
	timer, err := NewTimer()
	if err != nil {
		t.Fatal(err)
	}
	defer timer.Close()
	timer.Set(suspended)
	<-timer.C
}
