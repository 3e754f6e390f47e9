package harness

import (
	"os"
	"os/exec"
	"syscall"
)

// pidNamespaceEnv is set in a PID namespace that EnterPIDNamespace created.
const pidNamespaceEnv = "LOCKFS_TEST_OWN_PIDS"

// EnterPIDNamespace re-executes the test binary in new PID and mount namespaces. In the re-executed
// process, it returns. This ensures that a bug in code that kills processes cannot affect the rest
// of the machine, and that no process outlives the tests. A shell runs as PID 1 and reaps orphans.
//
// Without root, the function simply returns, because the tests cannot mount anything either.
func EnterPIDNamespace() {
	if os.Getenv(pidNamespaceEnv) != "" || os.Geteuid() != 0 {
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
