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

// idleEnv is set in the environment of an idle process: a former daemon that has handed over to a
// newer container and waits to be stopped. Its value is an idleDaemon in JSON.
const idleEnv = "LOCKFS_IDLE"

// idleDaemon holds the information that an idle process (see idleEnv) needs in order to become a
// daemon again.
type idleDaemon struct {
	DataDir, Instance string
	Args              []string
}

// becomeIdle re-executes this program as an idle process. The exec closes all descriptors, so that
// this process cannot keep the mounts alive after the new daemon exits. becomeIdle returns only if
// the exec fails, or if a signal is already pending, in which case it returns nil.
func (d *daemon) becomeIdle(signals chan os.Signal) error {
	d.log.Info("a newer container is serving the mounts; this one is idle until SIGTERM, or until that one exits")
	run, err := json.Marshal(idleDaemon{DataDir: d.o.DataDir, Instance: d.o.Instance, Args: os.Args})
	if err != nil {
		return err
	}
	return replaceProcess(signals, []string{"lockfs", "idle"}, append(os.Environ(), idleEnv+"="+string(run)))
}

// replaceProcess re-executes this program with the given arguments and environment. If a signal is
// already pending, it returns nil instead.
func replaceProcess(signals chan os.Signal, args, environment []string) error {
	// Restore the default action, so that a signal during the exec terminates the process and is
	// not lost.
	signal.Stop(signals)
	select {
	case <-signals:
		return nil
	default:
	}
	return fmt.Errorf("run %s: %w", args, unix.Exec("/proc/self/exe", args, environment))
}

// IsIdle reports whether this process is a former daemon that should call WaitIdle.
func IsIdle() bool { return os.Getenv(idleEnv) != "" }

// WaitIdle runs in a former daemon that has handed over to a newer container, and waits for SIGTERM
// or SIGINT. If the new daemon is told to stop first, this process re-executes itself as a daemon
// and takes the mounts back.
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
			time.Sleep(retryInterval) // the daemon is still starting, or is an older version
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

// standBy tells the serving daemon that this process can take the mounts back, and blocks until
// that daemon responds or disconnects. It reports whether the daemon has asked this process to take
// over.
func (r idleDaemon) standBy() bool {
	c, err := socket.Dial(r.DataDir)
	if err != nil {
		return false
	}
	defer c.Close()
	var call standbyCall
	return c.Send(request{Standby: &standbyRequest{Instance: r.Instance}}) == nil && c.Receive(&call) == nil && call.TakeOver
}
