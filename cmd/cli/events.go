package cli

import (
	"context"
	"errors"
	"fmt"
	"math"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/run"
)

var contactMessages = map[string]string{
	"jeopardy": "this host has lost contact with its cluster; still waiting",
	"safe":     "this host is in contact with its cluster again",
}

func eventsCommand() *cobra.Command {
	var (
		follow bool
		count  int
		wait   run.Seconds
		since  pastTime
	)
	cmd := &cobra.Command{
		Use:   "events [-f] [-n COUNT] [-w SECONDS] [--since TIME] [PATH]",
		Short: "print the events for a file or a directory tree",
		Long: `events prints a one-line notice for each new event on PATH. For a directory it covers everything
below it, and without PATH it covers the whole tree and the hosts. It exits after one notice, or
after COUNT with -n; with -f it keeps running. Notices about locks on other hosts arrive in log
order, beginning shortly after events starts. Directories that you cannot list are omitted.
If a file is removed or replaced, events continues with the next file of that name. If it is
renamed, events also follows it to its new name. A directory is followed only to its new name, and
events fails once it is removed. events creates nothing.

The event types are granted, blocking, converted, released, deadlock, lost, value, invalid, created,
removed, renamed, jeopardy, safe, leader, host-joined, host-left and overflow. "overflow n=N" means
that N notices were dropped because they were not read in time. If the n field is missing, an
unknown number were dropped because this host lost its session or its position in the log.
"jeopardy" means that this host has lost contact with its cluster, and "safe" that it is back. With
PATH but without -f, these two go to standard error as messages, and do not count as notices.

With --since, events prints history instead: who acquired, converted, released and lost the locks on
PATH, on all hosts, and who held them at TIME. Each host keeps at least its last 16 MiB of history,
even across restarts. Repeated uses of a lock by one process within a second are merged into one
line with a count, n. Byte-range locks are not recorded.`,
		Example: `  lockfs events -f /locks/db
  lockfs events --since 03:00 /locks/nightly
  grep -m 1 '^value' /locks/orders@events`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   COUNT notices were printed", "1   no notice arrived within SECONDS", "64  usage error",
			"66  PATH cannot be opened", "69  PATH is not in a lockfs mount, or its daemon is not running",
			"74  with --since or -w: this host cannot reach its cluster, so events may be missing"),
	}
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing until interrupted")
	cmd.Flags().IntVarP(&count, "count", "n", 1, "exit after `COUNT` notices")
	cmd.Flags().VarP(&wait, "wait", "w", "exit after `SECONDS` without a notice (such as 0.5, 5s or 2m; default: wait forever)")
	cmd.Flags().Var(&since, "since", "print the history since `TIME`: 2h, 03:00, 2026-01-31, or \"2026-01-31 03:00\"")
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if !since.IsZero() {
			for _, other := range []string{"follow", "count", "wait"} {
				if cmd.Flags().Changed(other) {
					return exit.Usagef("events", "--since prints everything up to now: omit --%s", other)
				}
			}
			return printHistory(cmd, firstArgument(args), since.Time, *asJSON)
		}

		if count < 1 {
			return exit.Usagef("events", "-n %d: COUNT must be at least 1", count)
		}
		if follow {
			if cmd.Flags().Changed("count") {
				return exit.Usagef("events", "pass either -f or -n, not both")
			}
			count = -1
		}

		m, path, err := control.FindKey("events", firstArgument(args))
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

		for event, err := range watchName(ctx, m.PathInMount(path), path) {
			switch {
			case errors.Is(err, context.Canceled):
				if fault := m.DescribeStaleView(); fault != "" {
					return &exit.Error{Op: "events", Path: m.PathInMount(path), What: "no notice arrived, but " + fault, Code: exit.Lost}
				}
				return exit.Status(exit.Busy)
			case errors.Is(err, syscall.ESTALE):
				return &exit.Error{Op: "events", Path: m.PathInMount(path), What: "the directory has been removed",
					Do: "watch the directory above it instead", Code: exit.NoInput, Err: err}
			case err != nil:
				return m.LookupError("events", m.PathInMount(path), path, err)
			case isAboutContact(event) && path != "" && !follow:
				// A script that waits for an event on PATH must not take this for one.
				output.Linef(cmd.ErrOrStderr(), "lockfs: events %s: %s", m.PathInMount(path), contactMessages[event.Kind])
				continue
			case *asJSON:
				err = output.JSON(cmd.OutOrStdout(), noticeObject(event.Line))
			default:
				_, err = fmt.Fprintln(cmd.OutOrStdout(), event.Line)
			}
			if err != nil {
				return err
			}
			count--
			if count == 0 {
				return nil
			}
			timer.Reset(limit)
		}
		return nil
	}
	return cmd
}
