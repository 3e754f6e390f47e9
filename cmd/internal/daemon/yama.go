package daemon

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// warnOfYama warns if the Yama security module hides /proc/PID/syscall from the daemon. Deadlock
// detection reads that file to find out which pipe a process is waiting for.
func (d *daemon) warnOfYama() {
	scope, err := os.ReadFile("/proc/sys/kernel/yama/ptrace_scope")
	if err != nil || d.o.Witness {
		return
	}
	if advice := adviseOnYama(strings.TrimSpace(string(scope)), hasPtraceCapability()); advice != "" {
		d.log.Warn("Yama hides what other processes are waiting for, so deadlocks through a pipe or $(...) go undetected; " + advice)
	}
}

// adviseOnYama returns "" if Yama does not restrict the daemon.
func adviseOnYama(scope string, hasCapability bool) string {
	switch {
	case scope == "3": // applies to root too, and cannot be lowered
		return "boot with a kernel.yama.ptrace_scope below 3"
	case scope == "0" || hasCapability:
		return ""
	}
	return "run the daemon with CAP_SYS_PTRACE, which root normally has, or set kernel.yama.ptrace_scope to 0"
}

func hasPtraceCapability() bool {
	var sets [2]unix.CapUserData
	err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0])
	return err == nil && sets[0].Effective&(1<<unix.CAP_SYS_PTRACE) != 0
}
