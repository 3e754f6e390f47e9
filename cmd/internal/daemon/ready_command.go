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

// reloadGap is the time that the new daemon may need after a reload to open its socket and find out
// which host is the leader. `lockfs ready` waits this long and retries once before it fails.
const reloadGap = 200 * time.Millisecond

// readyRequest asks whether the daemon is ready. If Instance is set, the question is about the
// daemon that was started with that --instance ID.
type readyRequest struct{ Instance string }

// readyResponse answers a readyRequest. Reason is empty if the daemon is ready.
type readyResponse struct{ Reason, Warning string }

// handleReady reports whether this host can grant locks.
//
// A request may name a container by its --instance ID. An older container that has handed over to
// this daemon is ready only if it can take the mounts back. This matters because a service manager
// that sees it as ready may stop the current container.
func (d *daemon) handleReady(r *readyRequest) readyResponse {
	if err := d.Ready(); err != nil {
		return readyResponse{Reason: err.Error()}
	}
	switch {
	case r.Instance == "" || r.Instance == d.o.Instance:
	case !d.handoverSource.IsPreviousInstance(r.Instance):
		return readyResponse{Reason: fmt.Sprintf("the instance %s has not taken over yet", r.Instance)}
	case d.idleDaemons.find(r.Instance) == nil:
		return readyResponse{Reason: fmt.Sprintf("the instance %s has handed over, and cannot take the mounts back", r.Instance)}
	}
	return readyResponse{Warning: d.Warning()}
}

// ReadyCommand returns `lockfs ready`.
func ReadyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ready [FLAGS]",
		Short: "check whether this host's daemon is ready to grant locks",
		Long: `ready tells a script or a service manager whether locks are available on this host. With --instance,
or LOCKFS_INSTANCE in the environment, it fails until that instance's daemon has taken over. It
warns about full disks even when it succeeds.

ready locates the daemon through its data directory, so you must be root or the daemon's user. Other
users can run lockfs status.`,
		Example: `  until lockfs ready; do sleep 1; done`,
		Annotations: map[string]string{"exit": `  0    locks are available
  1    the daemon is running, but locks are not available
  64   invalid command line, environment or configuration file
  69   no daemon responds`},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return exit.Usagef("ready", "%q: this command takes no arguments", args[0])
			}
			return nil
		},
	}

	data := settings.DataDirFlags(cmd.Flags())
	instance := cmd.Flags().String("instance", "", "require the daemon that was started with this --instance `ID`")
	cmd.RunE = func(*cobra.Command, []string) error {
		dir, err := data()
		if err != nil {
			return err
		}

		var a readyResponse
		r := request{Ready: &readyRequest{cmp.Or(*instance, input.Value(os.Getenv(settings.EnvName("instance"))))}}
		if err = queryDaemon(dir, r, &a); err != nil || a.Reason != "" {
			time.Sleep(reloadGap)
			a = readyResponse{}
			err = queryDaemon(dir, r, &a)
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
