package top

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// Command returns `lockfs top`.
func Command() *cobra.Command {
	var (
		sort, filter string
		rounds       int
		once, asJSON bool
	)
	cmd := &cobra.Command{
		Use:   "top [FLAGS] [PATH]",
		Short: "watch held locks and waiting requests",
		Long: `top shows the held locks and waiting requests at or below PATH (by default, everywhere) on all
hosts, and refreshes every second. On a terminal, you can use these keys:

  a w p m      sort by age (oldest first), waiters (most first), path or mode (strongest first)
  r            reverse the order
  /            filter the rows by text, ignoring case; Enter keeps the filter, Esc clears it
  arrows, PgUp, PgDn, Home, End
  q, Ctrl-C    quit

With -n or --once, or if standard output is not a terminal, top prints a table every second; with
--json, it prints one object per line. WAITERS is the number of requests queued behind a lock or
request. BLOCKED-BY is the first process blocking a request, and +N means N more. top omits the
directories that you cannot list, and only root and a process's owner see its command line. It
refreshes less often if reading the locks is slow.`,
		Example: `  lockfs top
  lockfs top --sort waiters --filter nightly /locks/db
  lockfs top --once --json | jq '.locks[] | select(.state == "waiting")'`,
		Annotations: map[string]string{"exit": `  0   quit with q, or N tables were printed
  64  usage error, or PATH is required because there are several mounts
  66  PATH cannot be opened
  69  PATH is not in a lockfs mount, or its daemon is not running
  74  this host cannot reach its cluster, so a table may be out of date`},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return exit.Usagef("top", "unexpected argument %q", args[1])
			}
			return nil
		},
	}

	cmd.Flags().StringVar(&sort, "sort", sortKeys[0].name, "sort by `KEY`: age, waiters, path or mode")
	cmd.Flags().StringVar(&filter, "filter", "", "show only rows that contain `TEXT`")
	cmd.Flags().IntVarP(&rounds, "rounds", "n", 0, "print `N` tables and exit (default: run forever)")
	cmd.Flags().BoolVar(&once, "once", false, "print one table; same as -n 1")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print one JSON object per second")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key := slices.IndexFunc(sortKeys, func(k sortKey) bool { return k.name == sort })
		switch {
		case key < 0:
			return exit.Usagef("top", "--sort %q: expected age, waiters, path or mode", sort)
		case cmd.Flags().Changed("rounds") && (rounds < 1 || once):
			return exit.Usagef("top", "-n %d: must be at least 1, and cannot be combined with --once", rounds)
		case once:
			rounds = 1
		}

		w, err := newMonitor(args, selection{key: key, filter: filter})
		if err != nil {
			return err
		}
		if in, out, ok := isTerminal(cmd.InOrStdin(), cmd.OutOrStdout()); ok && rounds == 0 && !asJSON {
			return w.runInteractive(&terminal{in: in, out: out})
		}
		return w.printRounds(cmd.OutOrStdout(), rounds, asJSON)
	}
	return cmd
}
