package cli

import (
	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status [PATH]",
		Short: "show the state of this host and its cluster",
		Long: `status prints .lockfs/status: the host, its session and lease, its copy of the log, the number of
files, bytes and locks, the limits, and per-user usage. Only root and the daemon's user can see
other users' usage. If this host has lost contact with its cluster, status prints a warning.

A daemon that is waiting for its cluster has no mount yet. status locates it through its data
directory and reports what it is waiting for. A witness is located in the same way.`,
		Example: `  lockfs status
  lockfs status --json /locks`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   success", "64  PATH is required because there are several mounts",
			"69  PATH is not in a lockfs mount, or its daemon is not running"),
	}
	cmd.Flags().SortFlags = false
	finder := newDaemonFinder("status", cmd.Flags())
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		d, err := finder.find(firstArgument(args))
		if err != nil {
			return err
		}
		fields, err := d.status("status")
		if err != nil {
			return err
		}
		warnIfCutOff(cmd, fields)

		if *asJSON {
			return output.JSON(cmd.OutOrStdout(), fields)
		}
		var rows [][]string
		for _, f := range fields {
			rows = append(rows, []string{f.Key, f.Value})
		}
		return output.Table(cmd.OutOrStdout(), rows)
	}
	return cmd
}

// warnIfCutOff is for a command that is about this host, and therefore works without its cluster.
func warnIfCutOff(cmd *cobra.Command, status control.Fields) {
	if text := control.DescribeLostContact(status); text != "" {
		output.Linef(cmd.ErrOrStderr(), "lockfs: %s: %s", cmd.Name(), text)
	}
}
