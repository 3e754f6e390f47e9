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

// runsVariable names the runs that enclose a command, as words PID:FD. With it a nested run finds a
// lock whose descriptor it has not inherited: after -o, or below a program that closes descriptors,
// as Python's subprocess does.
const runsVariable = "LOCKFS_RUNS"

// enclosingRunsWith returns the value of runsVariable for the command of this run, whose lock has
// the descriptor fd.
func enclosingRunsWith(fd int) string {
	return strings.TrimSpace(fmt.Sprintf("%s %d:%d", os.Getenv(runsVariable), os.Getpid(), fd))
}

// permitNestedRuns lets the descendants of this process copy its descriptors where the kernel's
// module Yama would forbid that. The other rules of ptrace(2) still apply.
func permitNestedRuns() {
	_ = unix.Prctl(unix.PR_SET_PTRACER, uintptr(os.Getpid()), 0, 0, 0) // EINVAL without Yama
}

// copyEnclosingDescriptors returns copies of the descriptors of the enclosing runs, as far as the
// kernel permits them. Only ancestors count: a daemon that a command has started keeps the
// variable, but is no part of that command. pidfd_getfd(2) needs the permission of ptrace(2);
// without it nothing is joined.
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

// findAncestors returns the parent of this process, its parent, and so on. A run does not count as
// the ancestor of a process that has become its child only because the real parent has ended.
func findAncestors() (pids []int) {
	for child, pid := os.Getpid(), os.Getppid(); pid > 0 && !slices.Contains(pids, pid) && !supervise.IsReparented(child, pid); {
		pids, child = append(pids, pid), pid
		pid = int(process.Parent(uint32(pid)))
	}
	return pids
}
