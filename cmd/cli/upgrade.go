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
		Short: "show the progress of a rolling upgrade, or finalize it",
		Long: `upgrade asks every host which version of lockfs it is running, and reports what the cluster is
waiting for. It does not install anything: install the new version on one host at a time, and reload
each daemon.

The cluster's format level determines what its log may contain. It is raised one hour after all
hosts support the next level. Afterward, no host can be downgraded to a version that does not read
that level. Pass --now to skip the one-hour wait.

  READS     the newest format level that the host supports, or ? if it is not responding
  RUNNING   the time since its daemon started`,
		Example: `  lockfs upgrade
  lockfs upgrade --now`,
		Args: argumentCount(0, 0, ""),
		Annotations: exitCodes("0   success; with --now, the cluster is at the newest level that its hosts support", "64  usage error",
			"65  refused: a host is unreachable or does not support the next level, or there is no leader",
			"69  no daemon responds", "74  this host cannot reach its cluster, so the level may be out of date"),
	}
	cmd.Flags().SortFlags = false
	now := cmd.Flags().Bool("now", false, "raise the format level immediately if all hosts support the next one")
	asJSON := jsonFlag(cmd.Flags())
	mount := mountFlag(cmd.Flags())
	finder := newDaemonFinder("upgrade", cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		d, err := finder.find(*mount)
		if err != nil {
			return err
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
			return &exit.Error{Op: "upgrade", What: "cannot parse the daemon's response: " + err.Error(), Code: exit.Software}
		}

		if *asJSON {
			err = output.JSON(cmd.OutOrStdout(), f)
		} else {
			err = printFormatLevel(cmd.OutOrStdout(), &f)
		}
		if err != nil {
			return err
		}
		return failIfStale(cmd, d.describeStaleView(), "format level")
	}
	return cmd
}

// printFormatLevel prints each host's version, then the cluster's format level and what, if
// anything, prevents raising it.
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

// roundSeconds converts seconds to a duration, rounded to the nearest second.
func roundSeconds(seconds float64) time.Duration {
	return time.Duration(seconds * float64(time.Second)).Round(time.Second)
}
