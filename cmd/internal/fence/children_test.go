package fence

import (
	"os/exec"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/boottime"
)

func TestCachedChildListIncludesNewChildren(t *testing.T) {
	self, err := kill.OpenSelf()
	if err != nil {
		t.Fatal(err)
	}
	defer self.Close()
	for range 10 { // retry, because the PID counter may wrap around
		var l childLister
		first, _ := l.read(self, boottime.Now())
		child := startChild(t)
		second, lastPID := l.read(self, first.readAt+childListTTL)
		if second.readAt != first.readAt {
			continue
		}
		if got := second.complete(uint32(self.PID), lastPID); !slices.Contains(got, child) {
			t.Errorf("children = %v, want them to include the new child %d", got, child)
		}
		if third, _ := l.read(self, first.readAt+childListTTL+1); !slices.Contains(third.pids, child) {
			t.Error("an expired list was not reread")
		}
		return
	}
	t.Error("the cached list was never used")
}

// startChild starts a process that exits when the test finishes.
func startChild(t *testing.T) (pid int) {
	t.Helper()
	cmd := exec.Command("cat")
	input, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		input.Close()
		if err := cmd.Wait(); err != nil {
			t.Error(err)
		}
	})
	return cmd.Process.Pid
}
