package daemon

import (
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// idleEnv is set in the environment of a process that is idle. Its value is an idleRun as JSON.
const idleEnv = "LOCKFS_IDLE"

// idleDaemon is what an idle process keeps of the daemon that it was.
type idleDaemon struct {
	DataDir, Instance string
	Args              []string
}

// becomeIdle replaces this process by an idle one. That closes all its descriptors, so that the
// mounts end with the daemon that serves them. becomeIdle returns nil if a signal has come before.
func (d *daemon) becomeIdle(signals chan os.Signal) error {
	d.log.Info("a newer container is serving the mounts; this one is idle until SIGTERM, or until that one exits")
	run, err := json.Marshal(idleDaemon{DataDir: d.o.DataDir, Instance: d.o.Instance, Args: os.Args})
	if err != nil {
		return err
	}
	return replaceProcess(signals, []string{"lockfs", "idle"}, append(os.Environ(), idleEnv+"="+string(run)))
}

// replaceProcess runs this program again in this process. It returns nil if a signal came before.
func replaceProcess(signals chan os.Signal, args, environment []string) error {
	// from here on a signal ends the process by itself, also while it starts again
	signal.Stop(signals)
	select {
	case <-signals:
		return nil
	default:
	}
	return fmt.Errorf("run %s: %w", args, unix.Exec("/proc/self/exe", args, environment))
}

// IsIdle reports whether this process has nothing to do but to wait: see WaitIdle.
func IsIdle() bool { return os.Getenv(idleEnv) != "" }

// WaitIdle waits for SIGTERM or SIGINT. If the daemon that serves must end before, this process
// becomes a daemon again and takes the mounts back.
func WaitIdle() error {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGTERM, unix.SIGINT)
	var run idleDaemon
	if err := json.Unmarshal([]byte(os.Getenv(idleEnv)), &run); err != nil {
		return fmt.Errorf("%s: %w", idleEnv, err)
	}
	os.Unsetenv(idleEnv)
	called := make(chan struct{})
	go func() {
		for !run.standBy() {
			time.Sleep(retryInterval) // a daemon is starting, or is of an older version
		}
		close(called)
	}()
	select {
	case <-signals:
		return nil
	case <-called:
		return replaceProcess(signals, run.Args, os.Environ())
	}
}

// standBy waits on the socket of the daemon that serves. It reports whether that daemon has called
// this process to take over.
func (r idleDaemon) standBy() bool {
	c, err := socket.Dial(r.DataDir)
	if err != nil {
		return false
	}
	defer c.Close()
	var call standbyCall
	return c.Send(request{Standby: &standbyRequest{Instance: r.Instance}}) == nil && c.Receive(&call) == nil && call.TakeOver
}
