package harness

import (
	"os"
	"os/exec"
	"syscall"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// pidNamespaceEnv is set in a PID namespace that EnterPIDNamespace created.
const pidNamespaceEnv = "LOCKFS_TEST_OWN_PIDS"

// EnterPIDNamespace re-executes the test binary in new PID and mount namespaces. The call returns
// only in the new process. The PID namespace keeps a bug in code that kills processes from
// affecting the rest of the machine, and ensures that no process outlives the tests. A shell runs
// as PID 1 and reaps orphans.
//
// Without permission to create namespaces, the function simply returns. Isolation is then
// unnecessary, because NeedMounts skips the tests.
func EnterPIDNamespace() {
	if os.Getenv(pidNamespaceEnv) != "" || fixture.TryNamespaces() != nil {
		EnterMountNamespace()
		return
	}
	unshare, err := exec.LookPath("unshare")
	if err != nil {
		exitWith(err)
	}
	args := []string{"unshare", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", `"$@"; exit $?`, "init"}
	exitWith(syscall.Exec(unshare, append(args, os.Args...), append(os.Environ(), pidNamespaceEnv+"=1", namespaceEnv+"="+namespaceIsNew)))
}
