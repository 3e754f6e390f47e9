package process

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

var (
	errUnseen     = errors.New("the daemon cannot see the process, and so could not stop it after a loss; start the daemon's container with --pid host")
	errNoAccess   = errors.New("the daemon may not inspect or signal the process, and so could not stop it after a loss; run the daemon as root with CAP_SYS_PTRACE and CAP_KILL")
	reachesAnyone = hasCapabilities(unix.CAP_KILL, unix.CAP_SYS_PTRACE, unix.CAP_DAC_OVERRIDE)
)

func hasCapabilities(wanted ...uint32) bool {
	var sets [2]unix.CapUserData
	if unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]) != nil {
		return false
	}
	for _, c := range wanted {
		if sets[c/32].Effective&(1<<(c%32)) == 0 {
			return false
		}
	}
	return true
}

// CheckReach returns an error, with a remedy, unless this process can find a thread's descriptors and
// signal it. It returns nil for a thread that has exited. With the capabilities of root, it makes no
// system call.
func CheckReach(tid uint32) error {
	switch {
	case InOtherNamespace(tid):
		return errUnseen
	case reachesAnyone:
		return nil
	}
	// The link needs the same access as those of the descriptors. Comparing user IDs would not do,
	// because the kernel also denies it for a process that has more capabilities.
	_, inspection := unix.Readlink(processPath(tid, "/cwd"), make([]byte, 1))
	if errors.Is(inspection, os.ErrPermission) || errors.Is(unix.Kill(int(tid), 0), os.ErrPermission) {
		return errNoAccess
	}
	return nil
}
