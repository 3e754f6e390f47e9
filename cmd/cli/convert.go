package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

func convertCommand() *cobra.Command {
	var (
		w     run.WaitFlags
		flags run.RequestFlags
	)
	cmd := &cobra.Command{
		Use:   "convert FD MODE [-w SECONDS|-n]",
		Short: "change the mode of the lock on a file descriptor",
		Long: `convert changes the mode of the lock on a file descriptor that is open in the calling shell. MODE is
nl, cr, cw, pr, pw or ex. The lock keeps its current mode while the conversion waits. Conversions
are queued ahead of all new requests, and a conversion to a weaker mode is granted immediately.
Converting from PW or EX to another mode commits the value that you have written.`,
		Example: `  exec 9<>/locks/a || exit      # EX
  lockfs convert 9 pr           # let other readers in
  lockfs convert 9 ex -w 5      # back to EX, or give up after 5 s and keep PR`,
		Args: argumentCount(2, 2, "FD MODE"),
		Annotations: exitCodes("0   success", "1   not granted in time; the lock keeps its mode (or the code set with -E)",
			"64  usage error, or FD is not open", "65  waiting would deadlock, or no permission", "69  FD is not a file in a lockfs mount",
			"74  the lock was lost"),
		RunE: func(cmd *cobra.Command, args []string) error {
			mode, ok := queue.ParseMode(args[1])
			if !ok {
				return exit.Usagef("convert", "%q is not a mode; expected nl, cr, cw, pr, pw or ex", args[1])
			}
			fd, info, err := control.Descriptor("convert", args[0])
			if err != nil {
				return err
			}

			if mode.Writes() && !queue.Mode(info.Mode).Covers(mode) {
				if err := control.CheckFenceReach("convert", exit.FD(fd), fmt.Sprint("/proc/self/fd/", fd)); err != nil {
					return err
				}
			}

			r := ioc.Request{Mode: uint32(mode), Flags: flags.Bits(), Wait: w.Limit}
			if w.NoWait {
				r.Flags |= ioc.NoQueue
			}
			if r, err = run.WithSoleReleaser(fd, func() (ioc.Request, error) { return ioc.Convert(fd, r) }); err != nil {
				return w.Error("convert", exit.FD(fd), err)
			}
			if got := queue.Mode(r.Mode); got != mode {
				fmt.Fprintf(cmd.OutOrStdout(), "%v\n", got)
			}
			return nil
		},
	}

	cmd.ValidArgsFunction = func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
		if len(args) == 1 {
			return run.Modes, cobra.ShellCompDirectiveNoFileComp
		}
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	w.Register(cmd.Flags())
	flags.Register(cmd.Flags(), true)
	return cmd
}
