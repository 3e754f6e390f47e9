package cli

import (
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/process"
)

func leaveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "leave [NAME] [FLAGS]",
		Short: "remove this host, or a dead one, from the cluster",
		Long: `leave permanently removes this host from its cluster. Processes get the --drain period to release
their locks, leadership moves to another host if necessary, the number of voters is reduced, and the
daemon exits. The data directory cannot be reused: to rejoin, run lockfs join --reset with an
invitation. To take a host down temporarily, just stop its daemon; the host remains a member.

With NAME, leave removes another host that is dead and will not come back. If it does come back, the
cluster rejects it. To remove a live host, run leave on that host, or pass --force.

leave frees the slots that the host kept with lockfs run --slots --persistent, even if the host was
removed earlier. Its other orphan locks remain. Without a quorum, leave fails immediately.`,
		Example: `  lockfs leave
  lockfs leave host3`,
		Args: argumentCount(0, 1, "NAME"),
		Annotations: exitCodes("0   the host is no longer a member", "64  usage error",
			"65  refused: the cluster has no quorum or would lose it, the host is alive, or there is no",
			"    such host",
			"69  no daemon responds"),
	}
	cmd.Flags().SortFlags = false
	force := cmd.Flags().Bool("force", false, "remove NAME even if it appears to be alive; it loses its locks")
	mount := mountFlag(cmd.Flags())
	finder := newDaemonFinder("leave", cmd.Flags())
	cmd.ValidArgsFunction = completeHosts(finder, mount)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 && !isPrintableWord(args[0]) {
			// The daemon would parse a second word as an option.
			return exit.Usagef("leave", "%q is not the name of a host", args[0])
		}

		d, err := finder.find(*mount)
		if err != nil {
			return err
		}
		status, err := d.status("leave")
		if err != nil {
			return err
		}

		if len(args) == 0 || args[0] == status.Get("host") {
			if d.socketStatus == nil {
				reportHolders(cmd.ErrOrStderr(), d.mount, status)
			}
			return leaveSelf(&d, status)
		}

		line := "remove " + args[0]
		if *force {
			line += " force"
		}
		freed, err := d.command("leave", line)
		if err != nil {
			return err
		}
		output.Linef(cmd.OutOrStdout(), "%s is no longer a host of the cluster", args[0])
		fmt.Fprint(cmd.OutOrStdout(), freed)
		return nil
	}
	return cmd
}

func isPrintableWord(text string) bool {
	return text != "" && !strings.Contains(text, " ") && output.Printable(text) == text
}

// reportHolders lists the processes on this host that still hold locks. The host does not leave
// until they have released their locks or the --drain period has passed.
func reportHolders(w io.Writer, m control.Mount, status control.Fields) {
	held, err := m.Held("")
	if err != nil {
		return // the leave request that follows will report the failure
	}
	held = slices.DeleteFunc(held, func(l control.Lock) bool { return l.Host != status.Get("host") || l.IsOrphan() || l.IsMember() })
	if len(held) == 0 {
		return
	}

	output.Linef(w, "lockfs: leave: waiting for the holders of this host's locks, at most %s (--drain):", status.Get("drain"))
	const most = 10
	for _, l := range held[:min(len(held), most)] {
		output.Linef(w, "  %s is held %s by %s%s", l.Path, l.ModeText(), describeHolder(l), heldSince(time.Now(), l))
	}
	if len(held) > most {
		fmt.Fprintf(w, "  and %d more\n", len(held)-most)
	}
}

// leaveSelf removes this host from its cluster, and waits for the daemon to exit.
func leaveSelf(d *foundDaemon, status control.Fields) error {
	daemon := -1
	if pid, err := strconv.Atoi(status.Get("pid")); err == nil {
		daemon, _ = unix.PidfdOpen(pid, 0) // fails for a process in another PID namespace
	}
	if daemon >= 0 {
		defer unix.Close(daemon)
	}

	if _, err := d.command("leave", "leave"); err != nil {
		return err
	}
	if daemon >= 0 && !process.AwaitExit(daemon, 30*time.Second) {
		return &exit.Error{Op: "leave", What: "this host left its cluster, but the daemon has not exited", Do: "see the daemon's log",
			Code: exit.Software}
	}
	return nil
}
