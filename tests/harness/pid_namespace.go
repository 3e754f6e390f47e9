package harness

import (
	"os"
	"os/exec"
	"syscall"
)

// pidNamespaceEnv is set in a PID namespace that EnterPIDNamespace created.
const pidNamespaceEnv = "LOCKFS_TEST_OWN_PIDS"

// EnterPIDNamespace replaces this test binary by one in new PID and mount namespaces, where it
// returns at once. So a fault in code that kills reaches no other process of the machine, and no
// process outlives the tests. A shell is PID 1, and reaps the orphans. Without root the function
// just returns; then there are no mounts either.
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
