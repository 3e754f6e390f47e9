package cli

import (
	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

func statusCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status [PATH]",
		Short: "show the state of this host and its cluster",
		Long: `status prints the contents of .lockfs/status: the host, its session and lease, its copy of the log,
the numbers of files, bytes and locks, the limits, and what each user has. Only root and the
daemon's own user see what others have.

A daemon that waits for its cluster has no mount yet. status finds it by its data directory, and
says what it waits for. It finds a witness in the same way.`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   shown", "64  several mounts and no PATH",
			"69  PATH is not in a lockfs mount, or its daemon does not run"),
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
