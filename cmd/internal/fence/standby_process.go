// This file starts the standby's process.

package fence

import (
	"errors"
	"log/slog"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd/reexec"
)

// standbyName is the argv[0] that makes this program run as a standby.
const standbyName = "fence-standby"

// StandbyOptions are the arguments of BecomeStandby.
type StandbyOptions struct {
	DataDir   string // the daemon's; it need not exist yet
	LogFormat string // text or json
}

// CheckStandby returns an error if this process could not find or kill a daemon's holders.
func CheckStandby() error {
	if os.Getpid() == 1 || errors.Is(checkCanFence(), errOtherProc) {
		return errors.New("it cannot see the host's processes")
	}

	header := unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}
	var sets [2]unix.CapUserData
	if err := unix.Capget(&header, &sets[0]); err != nil {
		return os.NewSyscallError("capget", err)
	}
	const needed = 1<<unix.CAP_KILL | 1<<unix.CAP_SYS_PTRACE | 1<<unix.CAP_DAC_OVERRIDE
	if os.Geteuid() == 0 && sets[0].Effective&needed != needed {
		return errors.New("it needs CAP_KILL, CAP_SYS_PTRACE and CAP_DAC_OVERRIDE to find and kill other users' processes")
	}
	return nil
}

// BecomeStandby turns this process into a standby, and returns only if that fails. The process gets
// another name, so that whoever kills all processes called lockfs spares it.
func BecomeStandby(o StandbyOptions) error {
	return reexec.Exec([]string{standbyName}, []string{"DATA=" + o.DataDir, "FORMAT=" + o.LogFormat})
}

// init runs the standby instead of main after BecomeStandby.
func init() {
	if len(os.Args) != 1 || os.Args[0] != standbyName {
		return
	}
	s := &standby{
		StandbyOptions: StandbyOptions{DataDir: os.Getenv("DATA"), LogFormat: os.Getenv("FORMAT")},
		stopping:       make(chan struct{}),
		finished:       make(chan struct{}),
	}
	os.Exit(guard.RunStandby(standbyName, s.LogFormat, func(log *slog.Logger) error {
		s.log = log
		return s.run()
	}))
}
