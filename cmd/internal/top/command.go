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
		Long: `top shows the held locks and waiting requests at PATH and below it, on all hosts, and refreshes
every second. Without PATH it shows all. On a terminal these keys work:

  a w p m      sort by age (oldest first), waiters (most first), path or mode (strongest first)
  r            reverse the order
  /            show only rows that contain a text, ignoring case; Enter keeps the filter,
               Esc removes it
  arrows, PgUp, PgDn, Home, End
  q, Ctrl-C    quit

If standard output is not a terminal, or with -n or --once, top prints a table every second; with
--json, one object a line. WAITERS is the number of requests behind a lock or request. BLOCKED-BY is
the first process that blocks a request; +N means N more. top shows only files that the caller may
stat, and command lines only to the owner of the process and root. If reading the locks takes long,
top refreshes less often.`,
		Example: `  lockfs top
  lockfs top --sort waiters --filter nightly /locks/db
  lockfs top --once --json | jq '.locks[] | select(.state == "waiting")'`,
		Annotations: map[string]string{"exit": `  0   ended by q, or N tables were printed
  64  wrong usage, or several mounts and no PATH
  66  PATH cannot be opened
  69  PATH is not in a lockfs mount, or its daemon does not run`},
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return exit.Usagef("top", "%q is one argument too many", args[1])
			}
			return nil
		},
	}
	cmd.Flags().StringVar(&sort, "sort", sortKeys[0].name, "sort by `KEY`: age, waiters, path or mode")
	cmd.Flags().StringVar(&filter, "filter", "", "show only rows that contain `TEXT`")
	cmd.Flags().IntVarP(&rounds, "rounds", "n", 0, "print `N` tables and end (default: for ever)")
	cmd.Flags().BoolVar(&once, "once", false, "print one table, as -n 1")
	cmd.Flags().BoolVar(&asJSON, "json", false, "print JSON, one object a second")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key := slices.IndexFunc(sortKeys, func(k sortKey) bool { return k.name == sort })
		switch {
		case key < 0:
			return exit.Usagef("top", "--sort %q: expected age, waiters, path or mode", sort)
		case cmd.Flags().Changed("rounds") && (rounds < 1 || once):
			return exit.Usagef("top", "-n %d: expected at least 1, and not with --once", rounds)
		case once:
			rounds = 1
		}
		w, err := newWatch(args, selection{key: key, filter: filter})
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
