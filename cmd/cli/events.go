package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/fs/client"
)

func eventsCommand() *cobra.Command {
	var (
		follow bool
		count  int
		wait   run.Seconds
		since  pastTime
	)
	cmd := &cobra.Command{
		Use:   "events [-f] [-n COUNT] [-w SECONDS] [--since TIME] [PATH]",
		Short: "print the notices of a file, or of all files below a directory",
		Long: `events prints the notices of PATH from now on, one a line. If PATH is a directory, it prints those
of everything below it, and without PATH those of the whole tree and of the hosts. It ends after one
notice, after COUNT of them, or with -f never. Notices of locks on other hosts come in the order of
the log, beginning a moment after the start. Notices of files that the caller may not stat are left
out.

Kinds: granted blocking converted released deadlock lost value invalid created removed renamed
jeopardy safe leader host-joined host-left overflow. overflow n=N means that N notices were lost
because they were not read in time. overflow without n means that an unknown number was lost,
because this host lost its session or its place in the log.

With --since, events prints what has happened: who got, converted, released and lost the locks of
PATH, on all hosts, and who had them at TIME. Each host keeps its last 16 MiB of this at least, also
over restarts. If a process uses a lock several times in a second, there is one line with their
number, n. Byte ranges are not kept.`,
		Example: `  lockfs events -f /locks/db
  lockfs events --since 03:00 /locks/nightly
  grep -m 1 '^value' /locks/orders@events`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   COUNT notices were printed", "1   no notice for SECONDS", "64  wrong usage",
			"66  PATH cannot be opened", "69  PATH is not in a lockfs mount, or its daemon does not run"),
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "continue until interrupted")
	cmd.Flags().IntVarP(&count, "count", "n", 1, "end after `COUNT` notices")
	cmd.Flags().VarP(&wait, "wait", "w", "end after `SECONDS` without a notice (also 0.5, 5s, 2m; default: wait for ever)")
	cmd.Flags().Var(&since, "since", "print what has happened since `TIME`: 2h, 03:00, 2026-01-31, or \"2026-01-31 03:00\"")
	asJSON := jsonFlag(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !since.IsZero() {
			for _, other := range []string{"follow", "count", "wait"} {
				if cmd.Flags().Changed(other) {
					return exit.Usagef("events", "--since prints all until now: leave out --%s", other)
				}
			}
			return printHistory(cmd, firstArgument(args), since.Time, *asJSON)
		}
		if count < 1 {
			return exit.Usagef("events", "-n %d: COUNT must be at least 1", count)
		}
		if follow {
			if cmd.Flags().Changed("count") {
				return exit.Usagef("events", "give either -f or -n, not both")
			}
			count = -1
		}
		m, path, err := control.Find("events", firstArgument(args))
		if err != nil {
			return err
		}
		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()
		limit := time.Duration(math.MaxInt64)
		if cmd.Flags().Changed("wait") {
			limit = time.Duration(wait)
		}
		timer := time.AfterFunc(limit, cancel)
		for event, err := range client.Watch(ctx, m.PathInMount(path)) {
			switch {
			case errors.Is(err, context.Canceled):
				return exit.Status(exit.Busy)
			case err != nil:
				return exit.Of("events", m.PathInMount(path), err)
			case *asJSON:
				err = output.JSON(cmd.OutOrStdout(), noticeObject(event.Line))
			default:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), event.Line)
			}
			if err != nil {
				return err
			}
			if count--; count == 0 {
				return nil
			}
			timer.Reset(limit)
		}
		return nil
	}
	return cmd
}
