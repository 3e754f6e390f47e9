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
		Long: `ls lists the held locks and waiting requests at or below PATH (by default, everywhere) on all hosts,
one per line. For each file, the holders come first, then the requests in queue order. It omits the
directories that you cannot list. Only root and a process's owner see its command line. If this host
is partitioned from its cluster, ls says so and exits with 74. It lists the last known locks only
while the host's lease lasts.

The same locks appear as files in .lockfs/held and .lockfs/waiting, at the root of the mount.

A lock in the "orphan" state has outlived its process; the line shows that process and how long the
lock has been an orphan. The state is "hold" for a lock taken with lockfs hold, and "kept" for a
lock that is reserved until a command under lockfs run --max-outage reconnects. A "member" is a
registered replica, which excludes locks on its own file, but not on the directories above.

Some columns appear only when needed. SUDO shows who took a hold with sudo, and OWNER is the hold's
owner. FENCE shows how the holder of a fenced lock is stopped if the lock is lost: kill or reset.
ENDS is the time until the lock expires, and NOTE is its note.`,
		Example: `  lockfs ls
  lockfs ls --json /locks/db
  ls /locks/.lockfs/held/db/orders`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   success, even if the list is empty", "64  PATH is required because there are several mounts", "65  no permission to see the locks on PATH",
			"66  PATH cannot be opened", "69  PATH is not in a lockfs mount, or its daemon is not running",
			"74  this host cannot reach its cluster, so the list may be out of date"),
	}
	asJSON := jsonFlag(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		locks, fault, err := listLocks("ls", firstArgument(args))
		if err != nil {
			return explainDenial(err)
		}
		if *asJSON {
			err = output.JSONList(cmd.OutOrStdout(), locks)
		} else {
			err = printLocks(cmd.OutOrStdout(), locks, time.Now())
		}
		if err != nil {
			return err
		}
		return failIfStale(cmd, fault, "locks")
	}
	return cmd
}

// failIfStale ends a command that has printed its host's view of something. That helps a person
// during an outage, but a script must not act on it. fault is from DescribeStaleView.
func failIfStale(cmd *cobra.Command, fault, what string) error {
	if fault == "" {
		return nil
	}
	output.Linef(cmd.ErrOrStderr(), "lockfs: %s: %s; showing the last known %s", cmd.Name(), fault, what)
	return exit.Status(exit.Lost)
}

// listLocks returns the held locks and waiting requests at or below path. If this host has lost
// contact with its cluster, the list may be stale, and the fault result describes the problem.
func listLocks(op, path string) (locks []control.Lock, fault string, err error) {
	m, rel, err := control.FindKey(op, path)
	if err != nil {
		return nil, "", err
	}
	fault = m.DescribeStaleView()
	if _, err := m.IsDir(rel); err != nil {
		return nil, "", m.LookupError(op, path, rel, err)
	}

	held, err := m.Held(rel)
	if err != nil {
		return nil, "", m.LookupError(op, path, rel, err)
	}
	waiting, err := m.Waiting(rel)
	if err != nil {
		return nil, "", m.LookupError(op, path, rel, err)
	}
	return control.MergeQueues(held, waiting), fault, nil
}

func printLocks(w io.Writer, locks []control.Lock, now time.Time) error {
	rows := [][]string{{"PATH", "MODE", "STATE", "FOR", "PROCESS", "USER", "SUDO", "OWNER", "FENCE", "ENDS", "COMMAND", "NOTE"}}
	for _, l := range locks {
		rows = append(rows, []string{l.Path, l.ModeText(), l.StateText(), control.Age(now, l.Since), l.HolderName(), l.User(),
			cmp.Or(l.Fields.Get("sudo-user"), "-"), cmp.Or(l.HoldOwner(), "-"),
			cmp.Or(l.Fields.Get("fence"), "-"), cmp.Or(l.TimeLeft(now), "-"), l.Command(), cmp.Or(l.Fields.Get("note"), "-")})
	}

	// Drop the optional columns that are empty in every row.
	for _, optional := range []string{"SUDO", "OWNER", "FENCE", "ENDS", "NOTE"} {
		column := slices.Index(rows[0], optional)
		if !slices.ContainsFunc(rows[1:], func(row []string) bool { return row[column] != "-" }) {
			for i, row := range rows {
				rows[i] = slices.Delete(row, column, column+1)
			}
		}
	}
	return output.Table(w, rows)
}
