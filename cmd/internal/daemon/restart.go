package daemon

import (
	"cmp"
	"context"
	"errors"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// A daemon that waits for its cluster has nothing to hand over. So a reload makes it stop and
// execute the installed program in the same process, which the service manager does not notice.

// errRestart ends a run after which the daemon starts again.
var errRestart = errors.New("the daemon is restarting")

// restart replaces this process by the installed program. It returns only if that fails. The flags
// that are meant for one start are turned off.
func (d *daemon) restart() error {
	program, err := ownProgram()
	if err != nil {
		return exit.Of("mount", "the program", err)
	}
	args, environment := slices.Clone(os.Args), os.Environ()
	if d.o.Reset {
		args = withFlag(args, "--reset=false")
	}
	if d.o.TakeOver == settings.TakeOverRequired {
		args = withFlag(args, "--take-over=false")
	}
	if IsAwaited() && !d.isServing() {
		environment = AwaitedEnvironment()
	}
	return exit.Of("mount", program, syscall.Exec(program, args, environment))
}

// awaitOrRestart calls await, and returns errRestart if a reload asks for that first.
func (d *daemon) awaitOrRestart(ctx context.Context, await func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- await(ctx) }()
	select {
	case err := <-ended:
		return err
	case answered := <-d.restartRequests:
		<-answered
		d.log.Info("restarting, as requested by lockfs reload")
		cancel()
		<-ended
		return errRestart
	}
}

// restartWaitTimeout is how long a reload waits for a starting daemon to wait for its cluster.
const restartWaitTimeout = time.Second

// reloadWhileWaiting restarts a daemon that waits for its cluster, if its new settings can work. It
// returns nil if the daemon does not wait. The restart would cut off the answer, so it begins only
// when the caller closes answered.
func (d *daemon) reloadWhileWaiting(answered <-chan struct{}) *reloadResponse {
	if d.isServing() || d.isReloaded {
		return nil
	}
	if err := d.checkNextSettings(); err != nil {
		return &reloadResponse{Failed: strings.TrimPrefix(err.Error(), "lockfs: ") + "; " + stillRunningText, Code: exit.Code(err)}
	}
	select {
	case d.restartRequests <- answered:
		return &reloadResponse{Text: "restarted the daemon, which was waiting for its cluster", Restarts: true}
	case <-time.After(restartWaitTimeout):
		return nil
	}
}

// checkNextSettings returns an error if a daemon with the arguments of this one could not start.
func (d *daemon) checkNextSettings() error {
	o, flags := &settings.Options{}, pflag.NewFlagSet("mount", pflag.ContinueOnError)
	o.Register(flags)
	input.AcceptAsTyped(flags)
	if err := flags.Parse(os.Args[1:]); err != nil {
		return err
	}
	if err := o.Load(flags, flags.Args()[1:]); err != nil { // the first argument is the command
		return err
	}
	if _, err := o.LoadCredentials(d.log); err != nil {
		return err
	}
	return cmp.Or(d.checkReachable(o), o.CheckPorts(os.Getpid()))
}

// finish returns the error of a daemon that has stopped for a reason, or starts it again if the
// reason asks for that.
func (d *daemon) finish(reason, stopErr error, signals <-chan os.Signal) error {
	switch {
	case !errors.Is(reason, errRestart):
		return errors.Join(reason, stopErr)
	case stopErr != nil || len(signals) > 0:
		return stopErr
	}
	return d.restart()
}
