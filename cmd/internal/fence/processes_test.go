package fence

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/tests/support/faketime"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// A grandchild that has the lock's descriptor must be found as an heir, even if its parent has
// already closed the descriptor and the daemon has not handled that close yet.
func TestFindHeirsFindsGrandchildAfterChildClosedDescriptor(t *testing.T) {
	path := t.TempDir() + "/lock"
	shell := exec.Command("bash", "-c", `exec 9>"$0"; (sleep 1000 & exec 9>&-; echo $!; wait); true`, path)
	shell.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	output, err := shell.StdoutPipe()
	fixture.Must(t, err)
	fixture.Must(t, shell.Start())
	defer func() { _, _ = syscall.Kill(-shell.Process.Pid, syscall.SIGKILL), shell.Wait() }()
	var grandchild int
	_, err = fmt.Fscan(output, &grandchild)
	fixture.Must(t, err)
	var st syscall.Stat_t
	fixture.Must(t, syscall.Stat(path, &st))

	holder := lockd.FencedHolder{File: process.File{Dev: st.Dev, Ino: st.Ino}}
	heirs := listPIDs(new(Processes).findHeirs(new(childLister), uint32(shell.Process.Pid), &holder, false))
	if !slices.Equal(heirs, []int{grandchild}) {
		t.Errorf("the heirs are %v, want %d", heirs, grandchild)
	}
}

func TestCloseWaitsForHeirsReportedByConcurrentClose(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := &Client{holders: map[uint64]*holder{1: {}}}
		closed := make(chan struct{}, 2)
		for _, heirs := range [][]Process{{{PID: uint32(os.Getpid())}}, nil} {
			go func() {
				c.addHeirs(1, func(*holder, *Processes) []Process { return heirs })
				closed <- struct{}{}
			}()
			synctest.Wait()
		}
		if len(closed) > 0 {
			t.Error("addHeirs returned before the guard responded")
		}
		close(c.calls[0].done)
	})
}
