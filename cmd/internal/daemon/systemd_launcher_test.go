package daemon

import (
	"os/exec"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/process"
)

// A new daemon that does not exit in time must be killed, and must then count as exited even before
// it has been reaped.
func TestHungSuccessorIsKilled(t *testing.T) {
	next := exec.Command("sleep", "1000")
	if err := next.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = next.Wait() }()
	pidfd, err := unix.PidfdOpen(next.Process.Pid, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Close(pidfd)
	if hasExited(next.Process.Pid) {
		t.Error("hasExited = true for a running process")
	}
	killUnlessExited(pidfd, 0)
	if !process.AwaitExit(pidfd, successorExitTimeout) || !hasExited(next.Process.Pid) {
		t.Error("the process is still running after killUnlessExited")
	}
}
