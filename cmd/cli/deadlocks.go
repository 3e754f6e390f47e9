package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func deadlocksCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "deadlocks [PATH]",
		Short: "list recent deadlocks",
		Long: `deadlocks lists the cluster's recent deadlocks, newest last. Each entry shows the request that was
refused to break the deadlock, and the full cycle: each process, its request, and what blocked it. A
deadlock is listed only if you may see every file involved. A process that deadlocks with itself is
listed too, unless the cluster cannot record the deadlock promptly, for example without a quorum.`,
		Example: `  lockfs deadlocks
  lockfs deadlocks --json /locks`,
		Args: argumentCount(0, 1, "PATH"),
		Annotations: exitCodes("0   success, even if the list is empty", "64  PATH is required because there are several mounts",
			"69  PATH is not in a lockfs mount, or its daemon is not running",
			"74  this host cannot reach its cluster, so the list may be out of date"),
	}
	asJSON := jsonFlag(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		m, _, err := control.Find("deadlocks", firstArgument(args))
		if err != nil {
			return err
		}
		fault := m.DescribeStaleView()
		list, err := m.Deadlocks("deadlocks")
		if err != nil {
			return err
		}
		if *asJSON {
			err = output.JSON(cmd.OutOrStdout(), list)
		} else {
			err = printDeadlocks(cmd.OutOrStdout(), list, time.Now())
		}
		if err != nil {
			return err
		}
		return failIfStale(cmd, fault, "deadlocks")
	}
	return cmd
}

func printDeadlocks(w io.Writer, list []control.Deadlock, now time.Time) error {
	b := &strings.Builder{}
	for _, d := range list {
		get := func(key string) string { return output.Printable(d.Fields.Get(key)) }
		fmt.Fprintf(b, "%s ago: %s (%s) got EDEADLK for %s\n", control.Age(now, control.ParseTime(d.Fields.Get("time"))), get("victim"),
			cmp.Or(get("job"), get("comm")),
			pathText(d.Fields, "path"))
		for _, wait := range d.Waits {
			get := func(key string) string { return output.Printable(wait.Get(key)) }
			fmt.Fprintf(b, "    %s (%s) waited for %s of %s, blocked by %s\n", get("by"), cmp.Or(get("job"), get("comm")), get("wanted"),
				pathText(wait, "path"), blockerText(wait))
		}
	}
	_, err := io.WriteString(w, b.String())
	return err
}

// pathText returns the printable path in the given field of a deadlock record, or a placeholder if
// the file has since been removed.
func pathText(f control.Fields, key string) string {
	if path := f.Get(key); path != "" {
		return output.Printable(path)
	}
	return "a removed file"
}

// blockerText describes the lock, request or byte range that blocked one waiter in a deadlock.
func blockerText(wait control.Fields) string {
	get := func(key string) string { return output.Printable(wait.Get(key)) }
	who := get("of")
	if c := cmp.Or(get("of-job"), get("of-comm")); c != "" {
		who += " (" + c + ")"
	}
	switch wait.Get("held-up-by") {
	case "request":
		return fmt.Sprintf("the earlier request of %s for %s of %s", who, get("of-mode"), pathText(wait, "of-path"))
	case "range":
		return fmt.Sprintf("the byte range of %s in %s", who, pathText(wait, "of-path"))
	}
	return fmt.Sprintf("%s of %s, which %s had", get("of-mode"), pathText(wait, "of-path"), who)
}
