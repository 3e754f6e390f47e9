package posix

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestEveryKindOfRenameIsRecognized checks that the daemon can tell when a LOOKUP is part of a
// rename, including renames through io_uring and 32-bit system calls. Otherwise, the kernel could
// report success to two hosts that rename the same file (see TestOnlyOneHostClaimsAJob). The test
// blocks the LOOKUP by pausing the daemon, and then calls process.IsInRename itself.
func TestEveryKindOfRenameIsRecognized(t *testing.T) {
	fixture.NeedRoot(t) // only root can inspect io_uring's threads
	t.Parallel()
	harness.NeedMounts(t)
	d := harness.Start(t, "posix")
	commands := map[string]string{"plain": "python3 -SIc 'import os, sys; os.rename(*sys.argv[1:])'", "io_uring": "$C uring-rename"}
	if runtime.GOARCH == "amd64" {
		commands["32-bit"] = "python3 -SI $S/rename32.py"
	}
	for name, command := range commands {
		t.Run(name, func(t *testing.T) {
			sh := d.Shell(t)
			if r := sh.Run("touch $T/a; " + command + " $T/a $T/b"); r.Code != 0 {
				t.Skipf("this kernel lacks the call: %+v", r)
			}

			sh.MustRun("touch $P/a")
			d.Pause(t)
			defer d.Continue()
			pid := strings.TrimSpace(sh.MustRun(command + " $P/a $P/" + name + " & echo $!"))
			fixture.Eventually(t, "a thread is in a rename", func() bool {
				threads, err := os.ReadDir("/proc/" + pid + "/task")
				fixture.Must(t, err)
				return slices.ContainsFunc(threads, func(thread os.DirEntry) bool {
					tid, err := strconv.Atoi(thread.Name())
					fixture.Must(t, err)
					isInRename, _ := process.IsInRename(uint32(tid))
					return isInRename
				})
			})

			d.Continue()
			sh.MustRun(fmt.Sprintf("wait %s && test -e $P/%s", pid, name))
		})
	}
}

// uringRenameProgram renames a file through io_uring(7).
//
// Arguments: FROM TO
func uringRenameProgram(args []string) int {
	r, err := newRing()
	if err == nil {
		err = r.rename(args[0], args[1])
	}
	if err != nil {
		clientproc.PrintError(err)
		return 1
	}
	return 0
}
