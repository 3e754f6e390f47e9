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

// A daemon that is still waiting for its cluster has nothing to hand over. A reload therefore makes
// it shut down and exec the installed program in the same process, which the service manager does
// not notice.

// errRestart aborts startup so that the daemon can restart itself.
var errRestart = errors.New("the daemon is restarting")

// restart execs the installed program, and returns only if that fails. It turns off --reset and
// --take-over, which are meant for a single start.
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

// awaitOrRestart calls a function that blocks during startup, and returns its error. A reload at
// this stage has nothing to hand over, so it restarts the daemon instead. If that happens,
// awaitOrRestart cancels the function's context and returns errRestart.
func (d *daemon) awaitOrRestart(ctx context.Context, await func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- await(ctx) }()
	select {
	case err := <-ended:
		return err
	case responseSent := <-d.restartRequests:
		<-responseSent
		d.log.Info("restarting, as requested by lockfs reload")
		cancel()
		<-ended
		return errRestart
	}
}

// restartWaitTimeout is how long a reload waits for a starting daemon to reach the point where it
// can be restarted.
const restartWaitTimeout = time.Second

// reloadWhileWaiting handles `lockfs reload` for a daemon that is still waiting for its cluster. It
// restarts the daemon if the new settings are valid. It returns nil if the daemon is not waiting.
//
// The caller must send the result to `lockfs reload`, and then close responseSent. The restart
// waits for that, so that the response is not lost.
func (d *daemon) reloadWhileWaiting(responseSent <-chan struct{}) *reloadResponse {
	if d.isServing() || d.isReloaded {
		return nil
	}
	if err := d.checkNextSettings(); err != nil {
		return &reloadResponse{Failed: strings.TrimPrefix(err.Error(), "lockfs: ") + "; " + stillRunningText, Code: exit.Code(err)}
	}
	select {
	case d.restartRequests <- responseSent:
		return &reloadResponse{Text: "restarted the daemon, which was waiting for its cluster", Restarts: true}
	case <-time.After(restartWaitTimeout):
		return nil
	}
}

// checkNextSettings rereads the settings, and returns an error if a new daemon with the same
// arguments could not start.
func (d *daemon) checkNextSettings() error {
	o, flags := &settings.Options{}, pflag.NewFlagSet("mount", pflag.ContinueOnError)
	o.Register(flags)
	input.AcceptAsTyped(flags)
	if err := flags.Parse(os.Args[1:]); err != nil {
		return err
	}
	if err := o.Load(flags, flags.Args()[1:]); err != nil { // the first argument is "mount"
		return err
	}
	if _, err := o.LoadCredentials(d.log); err != nil {
		return err
	}
	return cmp.Or(d.checkReachable(o), o.CheckPorts(os.Getpid()))
}

// finish is called once the daemon has shut down after a failed start, and returns the error to
// exit with. If the start was aborted with errRestart, finish restarts the daemon instead, provided
// that the shutdown succeeded and no signal is pending.
func (d *daemon) finish(reason, stopErr error, signals <-chan os.Signal) error {
	d.streams.flush()
	switch {
	case !errors.Is(reason, errRestart):
		return errors.Join(reason, stopErr)
	case stopErr != nil || len(signals) > 0:
		return stopErr
	}
	return d.restart()
}
