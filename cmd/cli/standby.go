package cli

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/fence"
	"github.com/lockfs/lockfs/cmd/internal/settings"
)

func standbyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "standby [FLAGS]",
		Short: "terminate stale holders if the daemon's container crashes",
		Long: `standby runs in a second container, next to a daemon that runs in a container. If the daemon dies,
its guard terminates the programs that have lost their locks. But a container's processes die
together, so standby waits for that, and then does the guard's work. It follows the daemon through
reloads and restarts, and can start before or after it. A daemon on the machine itself needs none.

Both containers need the same version of lockfs, the same data directory, and the host's /dev/shm
and PID namespace. standby logs to standard error, in the daemon's log-format if that is set in the
environment or the configuration file.

On SIGTERM or SIGINT, standby keeps running until the daemon has exited or has another standby, so
you can stop both containers together. A second signal skips the wait.`,
		Example: `  podman run --detach --name lockfs-standby --privileged --pid host --network none \
    --volume lockfs:/var/lib/lockfs --volume /dev/shm:/dev/shm IMAGE standby`,
		Args: argumentCount(0, 0, ""),
		Annotations: exitCodes("0   stopped by a signal", "1   it cannot watch /dev/shm",
			"64  invalid command line, environment or configuration file", "71  it could not find or kill holders"),
	}

	dataDir := cmd.Flags().String("data-dir", "", "use the daemon whose data directory is `DIR` (default: same as lockfs mount)")
	config := cmd.Flags().String("config", "", "read the daemon's configuration from the TOML `FILE`")
	cmd.RunE = func(*cobra.Command, []string) error {
		setup, err := settings.ReadSetup(*config, *dataDir)
		if err != nil {
			return err
		}
		if err := fence.CheckStandby(); err != nil {
			return &exit.Error{Op: "standby", What: err.Error(), Do: "start its container with --privileged --pid host", Code: exit.OS}
		}
		format := strings.ToLower(cmp.Or(setup.Value("log-format"), "text"))
		err = fence.BecomeStandby(fence.StandbyOptions{DataDir: setup.DataDir, LogFormat: format})
		return &exit.Error{Op: "standby", What: "cannot run this program again: " + err.Error(), Code: exit.OS}
	}
	return cmd
}
