package run

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/lockd/process"
)

// runsVariable is the environment variable that lists the enclosing `lockfs run` processes as
// space-separated PID:FD pairs. It lets a nested `lockfs run` find a lock whose descriptor it did
// not inherit. That happens with -o, or if an intermediate program closes the descriptor, as
// Python's subprocess module does.
const runsVariable = "LOCKFS_RUNS"

// enclosingRunsWith returns the value of LOCKFS_RUNS to pass to the command. The variable lists the
// enclosing `lockfs run` processes as PID:FD pairs. The result is the inherited value plus a pair
// for this process and the given lock descriptor.
func enclosingRunsWith(fd int) string {
	return strings.TrimSpace(fmt.Sprintf("%s %d:%d", os.Getenv(runsVariable), os.Getpid(), fd))
}

// permitNestedRuns lets a nested `lockfs run` copy this process's lock descriptor with
// pidfd_getfd(2). The Yama security module may otherwise forbid a descendant to do so. The other
// ptrace(2) access rules still apply.
func permitNestedRuns() {
	_ = unix.Prctl(unix.PR_SET_PTRACER, uintptr(os.Getpid()), 0, 0, 0) // EINVAL without Yama
}

// copyEnclosingDescriptors duplicates the lock descriptors of the enclosing `lockfs run` processes.
// It considers only this process's ancestors, because a process that has daemonized still has
// LOCKFS_RUNS set but is no longer part of the command. pidfd_getfd(2) requires ptrace(2)
// permission; descriptors that cannot be copied are skipped.
func copyEnclosingDescriptors() (copies []int) {
	ancestors := findAncestors()
	for word := range strings.FieldsSeq(os.Getenv(runsVariable)) {
		var pid, fd int
		if _, err := fmt.Sscanf(word, "%d:%d", &pid, &fd); err != nil || !slices.Contains(ancestors, pid) {
			continue
		}
		pidfd, err := unix.PidfdOpen(pid, 0)
		if err != nil {
			continue
		}
		if c, err := unix.PidfdGetfd(pidfd, fd, 0); err == nil {
			copies = append(copies, c)
		}
		unix.Close(pidfd)
	}
	return copies
}

// findAncestors returns this process's ancestors, starting with its parent. It does not follow the
// link from a daemonized process to the `lockfs run` helper that became its new parent. Such a
// process is not part of that run's command anymore.
func findAncestors() (pids []int) {
	for child, pid := os.Getpid(), os.Getppid(); pid > 0 && !slices.Contains(pids, pid) && !supervise.IsReparented(child, pid); {
		pids, child = append(pids, pid), pid
		pid = int(process.Parent(uint32(pid)))
	}
	return pids
}
