package cli

import (
	"cmp"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func hostsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hosts [PATH]",
		Short: "list the hosts in the cluster",
		Long: `hosts lists the hosts in the cluster (.lockfs/hosts), as seen by the daemon that serves PATH.

  ROLE      leader, voter or nonvoter; a nonvoter does not count toward the quorum
  STATE     alive; suspect: not responding, but its session has not expired yet;
            failed: not responding, and has no session;
            stopped: its daemon was shut down, but it is still a member ("left" in --json)
  SESSION   the number of the session that holds its locks, or -
  LOG       where it keeps its copy of the log: disk or memory; voters always use the disk.
            "(disk full)" is appended if the disk that holds its data directory is full
  VOTE      whether it should be a voter: never, if-needed or prefer; witness: only votes and has
            no mount (a witness reports this itself, so one that is down may be listed like any
            other host); transient: never votes, and is removed once it is gone
  ZONE      its failure domain; voters are spread across zones
  FENCE     the strongest fence that it grants: none, kill or reset; log: grants reset, but only
            logs a message instead of resetting the machine
  SECRET    fingerprints of its secrets, if any host has one; it uses the first and accepts both

On a terminal, the last line shows the failure-tolerance: how many more voters can fail before the
cluster loses its quorum. hosts prints a warning if that is 0 because a voter is down or there are
only two voters, if this host cannot reach a quorum, and if a host from another cluster responds. A
witness, or a daemon that is still waiting for its cluster, is located through its data directory.`,
		Example: `  lockfs hosts
  lockfs hosts --data-dir /var/lib/lockfs   # on a witness, which has no mount`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   success", "64  PATH is required because there are several mounts",
			"69  PATH is not in a lockfs mount, or its daemon is not running"),
	}
	cmd.Flags().SortFlags = false
	finder := newDaemonFinder("hosts", cmd.Flags())
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		d, err := finder.find(firstArgument(args))
		if err != nil {
			return err
		}
		list, err := d.hosts("hosts")
		if err != nil {
			return err
		}

		status, _ := d.status("hosts") // the list is still useful without the status
		for _, warning := range hostWarnings(&d, status, list) {
			output.Linef(cmd.ErrOrStderr(), "lockfs: hosts: %s", warning)
		}
		if *asJSON {
			return output.JSON(cmd.OutOrStdout(), list)
		}

		keys := []string{"host", "role", "state", "address", "session", "log", "version", "vote", "zone", "fence"}
		if slices.ContainsFunc(list, func(h control.Fields) bool { return h.Get("secret") != "" }) {
			keys = append(keys, "secret")
		}
		rows := [][]string{strings.Fields("NAME " + strings.ToUpper(strings.Join(keys[1:], " ")))}
		for _, h := range list {
			var row []string
			for _, key := range keys {
				row = append(row, hostText(h, key))
			}
			rows = append(rows, row)
		}
		if err := output.Table(cmd.OutOrStdout(), rows); err != nil {
			return err
		}

		// Print the summary only on a terminal, because scripts treat every line after the header
		// as a host.
		if out, isFile := cmd.OutOrStdout().(*os.File); isFile && term.IsTerminal(int(out.Fd())) && status.Get("failure-tolerance") != "" {
			output.Linef(out, "failure-tolerance: %s", status.Get("failure-tolerance"))
		}
		return nil
	}
	return cmd
}

// hostWarnings returns the warnings that `lockfs hosts` prints. There are warnings for a daemon
// that is still waiting for its cluster, has an address or join error, or has lost contact with the
// cluster. There is also one for a cluster that cannot tolerate a voter failure.
func hostWarnings(d *foundDaemon, status control.Fields, hosts []control.Fields) (warnings []string) {
	if text := d.waitText(); text != "" {
		return []string{text}
	}
	warnings = slices.DeleteFunc([]string{status.Get("address-error"), status.Get("join-error")}, func(text string) bool { return text == "" })
	if text := control.DescribeLostContact(status); text != "" {
		return append(warnings, text+"; showing the last known roles and sessions")
	}

	var absent []string
	voters, hasCandidate := 0, false
	for _, h := range hosts {
		if role := h.Get("role"); role == "leader" || role == "voter" {
			voters++
			if h.Get("state") != "alive" {
				absent = append(absent, h.Get("host"))
			}
		} else if h.Get("state") == "alive" && h.Get("vote") != "never" { // will vote once caught up
			hasCandidate = true
		}
	}

	if voters == 2 && !hasCandidate {
		warnings = append(warnings, "there are only two voters: if either fails, the other loses its locks too; "+
			"add a third voter, for example a small machine with lockfs join --witness")
	} else if len(absent) > 0 && status.Get("failure-tolerance") == "0" {
		warnings = append(warnings, "failure-tolerance is 0: the cluster cannot survive another voter failure until you start or replace "+strings.Join(absent, ", "))
	}
	return warnings
}

// hostText returns the table cell for one field of a host.
func hostText(h control.Fields, key string) string {
	value := h.Get(key)
	switch {
	case key == "state" && value == "left":
		// The field stays "left" for scripts, but a person would read that as "no longer a member".
		return "stopped"
	case key == "vote" && h.Get("witness") != "":
		return "witness"
	case key == "vote" && h.Get("transient") != "":
		return "transient"
	case key == "log" && h.Get("disk") == "full":
		return value + " (disk full)"
	}
	return cmp.Or(value, "-")
}
