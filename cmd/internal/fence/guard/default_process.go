// This file starts the process that runs the guard of the default fence.

package guard

import (
	"errors"
	"fmt"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/reexec"
)

// defaultArgument is the argv[1] of a default guard.
const defaultArgument = "default"

// DefaultOptions are the arguments of StartDefault.
type DefaultOptions struct {
	DataDir, LogFormat string
	Host               string // for the history

	Table     *os.File
	TablePath string // removed once nobody needs it; empty if the fence table has no name

	// Link is one end of a socket pair. A byte from the daemon says that a grant is due, and one from
	// the guard that it has finished with a grant. EOF tells the guard that the daemon has ended.
	Link *os.File
}

// StartDefault starts a default guard. The guard is in force as soon as StartDefault returns, because
// it misses nothing while it starts.
func StartDefault(o DefaultOptions) (*os.Process, error) {
	environment := []string{"FORMAT=" + o.LogFormat, "HOST=" + o.Host, "TABLE=" + o.TablePath}
	return startProcess(defaultArgument, o.DataDir, environment, nil, o.Table, o.Link)
}

// defaultMain is a default guard's main function, and returns its exit code.
func defaultMain() int {
	if err := runDefault(); err != nil {
		fmt.Fprintln(os.Stderr, processName+":", err)
		return 1
	}
	return 0
}

func runDefault() error {
	signal.Notify(make(chan os.Signal, 1), unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGTERM, unix.SIGPIPE)
	reexec.SetName(processName)

	shared, err := fencetable.Open(os.NewFile(3, "fence-table"))
	if err != nil {
		return fmt.Errorf("open the fence table: %w", err)
	}
	timer, err := boottime.NewTimer()
	if err != nil {
		return err
	}
	daemon, err := unix.GetsockoptUcred(4, unix.SOL_SOCKET, unix.SO_PEERCRED)
	if err != nil {
		return fmt.Errorf("identify the daemon: %w", err)
	}
	g := &defaultGuard{
		table: shared, link: os.NewFile(4, "link"), host: os.Getenv("HOST"), log: newLogger(os.Getenv("FORMAT"), stderr), disk: newWorker(),
		spared: []uint32{uint32(daemon.Pid), uint32(os.Getpid())}, active: map[*fencetable.Record[fencetable.Grant]]bool{},
		lookAgain: make(chan struct{}, 1),
	}
	g.hasDaemonExited = isHungUp(4) // as under a standby
	if err := errors.Join(lockMemory(), raisePriority()); err != nil {
		g.log.Debug("the guard of the default fence may be late on a busy machine", "why", err)
	}

	g.run(timer)
	if !g.hasStaleGrants() {
		_ = os.Remove(os.Getenv("TABLE")) // the next daemon may have done so
	}
	g.disk.finish()
	stderr.Flush(finishTimeout)
	return nil
}

// isHungUp reports whether the other end of a socket is closed.
func isHungUp(socket int) bool {
	n, _, err := unix.Recvfrom(socket, make([]byte, 1), unix.MSG_PEEK|unix.MSG_DONTWAIT)
	return n == 0 && err == nil
}
