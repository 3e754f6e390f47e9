package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func upgradeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "upgrade [FLAGS]",
		Short: "show or end the time in which hosts can go back to an older version",
		Long: `upgrade asks every host of the cluster which version of lockfs it runs, and says what the cluster
waits for. It installs nothing: install the new version on the hosts one by one, and reload their
daemons.

The format level of the cluster says what its log may contain. It stays as it is while any host has
a version that does not read the next level, and then for one more hour. Until then every host can
go back to its older version, and none can afterwards. --now ends this hour at once.

  READS     the newest format level that the host reads; ? if the host does not answer
  RUNNING   time since its daemon was started`,
		Example: `  lockfs upgrade
  lockfs upgrade --now`,
		Args: argumentCount(0, 0, ""),
		Annotations: exitCodes("0   shown; with --now: the cluster has the newest level that its hosts read", "64  the command line is wrong",
			"65  refused: a host does not answer or does not read the next level, there is no leader, or the",
			"    daemon is an older one",
			"69  no daemon answers"),
	}
	cmd.Flags().SortFlags = false
	now := cmd.Flags().Bool("now", false, "raise the format level at once, if all hosts read the next one")
	asJSON := jsonFlag(cmd.Flags())
	mount := mountFlag(cmd.Flags())
	finder := newDaemonFinder("upgrade", cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		d, err := finder.find(*mount)
		if err != nil {
			return err
		}
		status, err := d.status("upgrade")
		if err != nil {
			return err
		}
		if status.Get("format-level") == "" {
			return &exit.Error{Op: "upgrade", Path: d.mount.Point, What: "its daemon runs lockfs " + status.Get("version") +
				", which does not know this command", Do: "restart the daemon with the new version first", Code: exit.Refused}
		}
		line := "upgrade"
		if *now {
			line += " now"
		}
		answer, err := d.command("upgrade", line)
		if err != nil {
			return err
		}
		var f cluster.FormatLevel
		if err := json.Unmarshal([]byte(answer), &f); err != nil {
			return &exit.Error{Op: "upgrade", What: "the answer of the daemon cannot be read: " + err.Error(), Code: exit.Software}
		}
		if *asJSON {
			return output.JSON(cmd.OutOrStdout(), f)
		}
		return printFormatLevel(cmd.OutOrStdout(), &f)
	}
	return cmd
}

// printFormatLevel prints the programs of the hosts, and what keeps the format level of the cluster
// from rising.
func printFormatLevel(w io.Writer, f *cluster.FormatLevel) error {
	rows := [][]string{{"NAME", "VERSION", "READS", "RUNNING"}}
	for _, h := range f.Hosts {
		reads, running := "?", "-"
		if h.Reads > 0 {
			reads = fmt.Sprint(h.Reads)
		}
		if h.Running > 0 {
			running = roundSeconds(h.Running).String()
		}
		rows = append(rows, []string{h.Host, cmp.Or(h.Version, "-"), reads, running})
	}
	if err := output.Table(w, rows); err != nil {
		return err
	}
	var err error
	switch {
	case f.Next == 0:
		_, err = fmt.Fprintf(w, "The cluster has format level %d, the newest that its hosts read.\n", f.Level)
	case f.Obstacle != "":
		_, err = fmt.Fprintf(w, "The cluster has format level %d. For level %d: %s.\n", f.Level, f.Next, output.Printable(f.Obstacle))
	default:
		_, err = fmt.Fprintf(w, "The cluster has format level %d. All hosts read level %d, which it gets in %v, or at once with --now.\n", f.Level, f.Next,
			roundSeconds(f.Wait))
	}
	return err
}

// roundSeconds returns a time without fractions of a second.
func roundSeconds(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second)).Round(time.Second)
}
