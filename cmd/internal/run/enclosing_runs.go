package run

import (
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/run/internal/supervise"
	"github.com/lockfs/lockfs/lockd/process"
)

// runsVariable is the environment variable that lists the enclosing `lockfs run` processes as
// space-separated PID:FD pairs. It lets a nested run find a lock whose descriptor it did not
// inherit, because of -o or because a program in between closed it, as Python's subprocess does.
const runsVariable = "LOCKFS_RUNS"

// enclosingRunsWith returns the value of runsVariable for this run's command, with this process and
// its lock descriptor fd appended.
func enclosingRunsWith(fd int) string {
	return strings.TrimSpace(fmt.Sprintf("%s %d:%d", os.Getenv(runsVariable), os.Getpid(), fd))
}

// permitNestedRuns lets this process's descendants copy its descriptors even if the Yama security
// module would forbid it. The other ptrace(2) access rules still apply.
func permitNestedRuns() {
	_ = unix.Prctl(unix.PR_SET_PTRACER, uintptr(os.Getpid()), 0, 0, 0) // EINVAL without Yama
}

// copyEnclosingDescriptors returns duplicates of the enclosing runs' lock descriptors. It considers
// only ancestors, because a process that has daemonized keeps the variable but is no longer part of
// the command. pidfd_getfd(2) requires ptrace(2) permission; descriptors that cannot be copied are
// skipped.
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

// findAncestors returns this process's ancestors, starting with its parent. It stops at a reaper
// that is a process's parent only because the real parent has exited.
func findAncestors() (pids []int) {
	for child, pid := os.Getpid(), os.Getppid(); pid > 0 && !slices.Contains(pids, pid) && !supervise.IsReparented(child, pid); {
		pids, child = append(pids, pid), pid
		pid = int(process.Parent(uint32(pid)))
	}
	return pids
}
