package fusemount

import (
	"log/slog"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/reexec"
)

// aborterName is the argv[0] that makes the daemon's executable act as an aborter. It deliberately
// does not contain "lockfs", so that `pkill -KILL lockfs` spares the aborter.
const aborterName = "mount-guard"

// aborterJSONFlag is an optional argument, after the mount point, that makes the aborter log JSON.
const aborterJSONFlag = "--log-format=json"

// init runs the aborter instead of main if startAborter started this process. Any binary that links
// this package can therefore act as its own aborter, and container images need no extra program.
func init() {
	if os.Args[0] == aborterName {
		abortOnDaemonExit()
		os.Exit(0)
	}
}

// abortOnDaemonExit aborts the FUSE connection when the daemon exits. Standard input is a pipe from
// the daemon, so it reaches EOF at that point. Standard output is the connection's abort file in
// fusectl. Nothing is aborted unless the daemon has first written a byte to the pipe (see
// Mount.ArmAborter).
//
// It ignores the SIGTERM that a service manager sends to all of a service's processes.
func abortOnDaemonExit() {
	signal.Ignore(unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM)
	reexec.SetName(aborterName)

	armed := make([]byte, 1)
	if n, _ := os.Stdin.Read(armed); n == 0 {
		return
	}
	_, _ = os.Stdin.Read(armed) // returns when the daemon exits
	_, _ = os.Stdout.WriteString("1\n")

	// Log only after aborting, because writing to the log can block.
	var handler slog.Handler = slog.NewTextHandler(os.Stderr, nil)
	if os.Args[len(os.Args)-1] == aborterJSONFlag {
		handler = slog.NewJSONHandler(os.Stderr, nil)
	}
	slog.New(handler).Warn("aborted the mount, because its daemon has died", "mountpoint", os.Args[1])
}
