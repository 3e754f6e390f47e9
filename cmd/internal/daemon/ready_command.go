package daemon

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// takeOverGap is how long it may take after a take-over until the new daemon has its socket and
// knows the leader. So the command asks a second time before it fails.
const takeOverGap = 200 * time.Millisecond

// readyRequest asks whether the daemon is ready for its instance.
type readyRequest struct{ Instance string }

// readyAnswer has no reason if it is.
type readyAnswer struct{ Reason, Warning string }

// answerReady says whether locks are available. An instance that has handed over counts as ready
// only if it would take the mounts back. The reason is that a service manager may end the instance
// that serves as soon as the other one is ready.
func (d *daemon) answerReady(r *readyRequest) readyAnswer {
	if err := d.Ready(); err != nil {
		return readyAnswer{Reason: err.Error()}
	}
	switch {
	case r.Instance == "" || r.Instance == d.o.Instance:
	case !d.giver.IsFormer(r.Instance):
		return readyAnswer{Reason: fmt.Sprintf("the instance %s has not taken over yet", r.Instance)}
	case d.standbys.find(r.Instance) == nil:
		return readyAnswer{Reason: fmt.Sprintf("the instance %s has handed over, and cannot take the mounts back", r.Instance)}
	}
	return readyAnswer{Warning: d.Warning()}
}

// ReadyCommand returns `lockfs ready`.
func ReadyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ready [FLAGS]",
		Short: "test whether the daemon of this host grants locks",
		Long: `ready tells a script or a service manager whether locks are available on this host. With --instance,
or LOCKFS_INSTANCE in the environment, it fails until the daemon of that instance has taken over. It
warns of full disks even when it succeeds.

ready finds the daemon by its data directory, so it is for root and the daemon's own user. Other
users have lockfs status.`,
		Example: `  until lockfs ready; do sleep 1; done`,
		Annotations: map[string]string{"exit": `  0    locks are available
  1    the daemon runs, and they are not
  64   the command line, the environment or the file is wrong
  69   no daemon answers there`},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return exit.Usagef("ready", "%q: there are no arguments", args[0])
			}
			return nil
		},
	}
	data := settings.DataDirFlags(cmd.Flags())
	instance := cmd.Flags().String("instance", "", "the `ID` that the daemon was given with --instance")
	cmd.RunE = func(*cobra.Command, []string) error {
		dir, err := data()
		if err != nil {
			return err
		}
		var a readyAnswer
		r := request{Ready: &readyRequest{cmp.Or(*instance, input.Value(os.Getenv(settings.EnvName("instance"))))}}
		if err = ask(dir, r, &a); err != nil || a.Reason != "" {
			time.Sleep(takeOverGap)
			a = readyAnswer{}
			err = ask(dir, r, &a)
		}
		switch {
		case errors.Is(err, socket.ErrNoDaemon):
			return settings.NoDaemonError("ready", dir, cmd.Flags())
		case errors.Is(err, os.ErrPermission):
			return &exit.Error{Op: "ready", Path: dir, What: "this command needs root or the daemon's user",
				Do: "use sudo; any user can run lockfs status", Code: exit.Unavailable}
		case err != nil:
			return &exit.Error{Op: "ready", Path: dir, What: err.Error(), Do: "see its log", Code: exit.Unavailable}
		}
		if a.Reason != "" {
			return &exit.Error{Op: "ready", What: "not yet: " + a.Reason, Code: exit.Busy}
		}
		if a.Warning != "" {
			output.Linef(cmd.ErrOrStderr(), "lockfs: ready: %s", a.Warning)
		}
		return nil
	}
	return cmd
}
