package cli

import (
	"cmp"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func lsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ls [PATH]",
		Short: "list held locks and waiting requests",
		Long: `ls lists the held locks and waiting requests at PATH and below it, on all hosts, one a line. The
requests for a file follow its holders, in the order of the queue. Without PATH it lists all. It
shows only files that the caller may stat, and command lines only to the owner of the process and
root. If this host has no contact with its cluster, ls says so on standard error, and lists the
locks that it knew of before.

A lock in the state orphan has outlived its process. The line names that process, and says for how
long the lock is left. The state is hold if lockfs hold made the lock, and kept if it waits for a
command under lockfs run --max-outage to return.

Three columns appear only when a lock needs them. FENCE says what ends the holder of a fenced lock
at a loss: kill or reset. ENDS is the time until a lock expires, and NOTE its note.`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   listed, even if there was none", "64  several mounts and no PATH", "65  the caller may not see the locks of PATH",
			"66  PATH cannot be opened", "69  PATH is not in a lockfs mount, or its daemon does not run"),
	}
	asJSON := jsonFlag(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		locks, fault, err := listLocks("ls", firstArgument(args))
		if err != nil {
			return explainDenial(err)
		}
		if fault != "" {
			output.Linef(cmd.ErrOrStderr(), "lockfs: ls: %s; it lists the locks of then", fault)
		}
		if *asJSON {
			return output.JSONList(cmd.OutOrStdout(), locks)
		}
		return printLocks(cmd.OutOrStdout(), locks, time.Now())
	}
	return cmd
}

// listLocks returns the holders and waiting requests at a path of the command line and below it.
// fault says why the list may be old, or is empty.
func listLocks(op, path string) (locks []control.Lock, fault string, err error) {
	m, rel, err := control.Find(op, path)
	if err != nil {
		return nil, "", err
	}
	fault = m.NoContact()
	if _, err := m.IsDir(rel); err != nil {
		return nil, "", exit.Of(op, path, err)
	}
	held, err := m.Held(rel)
	if err != nil {
		return nil, "", exit.Of(op, path, err)
	}
	waiting, err := m.Waiting(rel)
	if err != nil {
		return nil, "", exit.Of(op, path, err)
	}
	return control.MergeQueues(held, waiting), fault, nil
}

func printLocks(w io.Writer, locks []control.Lock, now time.Time) error {
	rows := [][]string{{"PATH", "MODE", "STATE", "FOR", "PROCESS", "USER", "FENCE", "ENDS", "COMMAND", "NOTE"}}
	for _, l := range locks {
		rows = append(rows, []string{l.Path, l.ModeText(), l.StateText(), control.Age(now, l.Since), l.HolderName(), l.User(),
			cmp.Or(l.Fields.Get("fence"), "-"), cmp.Or(l.TimeLeft(now), "-"), l.Command(), cmp.Or(l.Fields.Get("note"), "-")})
	}
	for _, optional := range []string{"FENCE", "ENDS", "NOTE"} {
		column := slices.Index(rows[0], optional)
		if !slices.ContainsFunc(rows[1:], func(row []string) bool { return row[column] != "-" }) {
			for i, row := range rows {
				rows[i] = slices.Delete(row, column, column+1)
			}
		}
	}
	return output.Table(w, rows)
}
