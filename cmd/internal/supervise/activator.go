package supervise

import (
	"os"
	"strconv"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// A socket-activated server takes its sockets only if LISTEN_PID is its own process ID; see
// sd_listen_fds(3). That is not known before the fork, and Go runs no code between a fork and its
// exec. So the command starts as this program, the activator, which sets the variable and then
// executes it.

const (
	activatorName = "run-activator"

	// ListenPIDVariable names the process for which a service manager's sockets are meant.
	ListenPIDVariable = "LISTEN_PID"
)

// withActivator returns what the reaper must execute for a command.
func withActivator(binary string, argv []string) (string, []string) {
	if os.Getenv(ListenPIDVariable) != strconv.Itoa(os.Getppid()) {
		return binary, argv
	}
	return "/proc/self/exe", append([]string{activatorName, binary}, argv...)
}

// activate is the activator's main function. It returns an exit code if it fails.
func activate(binary string, argv []string) int {
	_ = os.Setenv(ListenPIDVariable, strconv.Itoa(os.Getpid())) // fails only for a bad name
	_ = os.Unsetenv("LISTEN_PIDFDID")                           // newer versions of systemd compare this too
	err := ExecuteFile(binary, argv, func(binary string, argv []string) error {
		return syscall.Exec(binary, argv, os.Environ())
	})
	return exit.Report(os.Stderr, NotExecuted(argv[0], err))
}
