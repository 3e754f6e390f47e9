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

// idleDaemon holds what a former daemon needs in order to become a daemon again. A daemon that has
// handed over to one in a newer container stays alive as an idle process, in case it has to take
// over again.
type idleDaemon struct {
	DataDir, Instance string
	Args              []string
}

// becomeIdle turns this daemon, which has handed over to one in a newer container, into a process
// that only waits (see WaitIdle). It does so by re-executing the program. The exec closes all
// descriptors, so that this process cannot keep the mounts alive after the new daemon exits.
//
// On success, becomeIdle does not return. If a termination signal is already pending, it skips the
// exec and returns nil.
func (d *daemon) becomeIdle(signals chan os.Signal) error {
	d.log.Info("a newer container is serving the mounts; this one is idle until SIGTERM, or until that one exits")
	run, err := json.Marshal(idleDaemon{DataDir: d.o.DataDir, Instance: d.o.Instance, Args: os.Args})
	if err != nil {
		return err
	}
	d.streams.flush()
	return replaceProcess(signals, []string{"lockfs", "idle"}, append(os.Environ(), idleEnv+"="+string(run)))
}

// replaceProcess re-executes this program with the given arguments and environment. A signal that
// is already waiting in the channel would be lost in the exec. In that case replaceProcess skips
// the exec and returns nil, so that the caller can exit.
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

// IsIdle reports whether this process has already handed its mounts over to a daemon in a newer
// container. Such a process has no work left, and has re-executed itself only to wait. It must call
// [WaitIdle].
func IsIdle() bool { return os.Getenv(idleEnv) != "" }

// WaitIdle blocks until SIGTERM or SIGINT arrives. A process calls it after handing its mounts over
// to a successor in another container (see [IsIdle]). If the successor is told to stop first, this
// process becomes a daemon again and takes the mounts back.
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
		for !run.offer() {
			time.Sleep(retryInterval) // the daemon is still starting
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

// offer offers this process, a former daemon, as a replacement for the running daemon. It blocks
// until the running daemon accepts the offer or disconnects, and reports whether the offer was
// accepted.
func (r idleDaemon) offer() bool {
	c, err := socket.Dial(r.DataDir)
	if err != nil {
		return false
	}
	defer c.Close()
	var call handBackCall
	return c.Send(request{Standby: &offerRequest{Instance: r.Instance}}) == nil && c.Receive(&call) == nil && call.TakeOver
}
