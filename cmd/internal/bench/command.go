package bench

import (
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/bench/load"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// options are the flags and arguments of `lockfs bench`.
type options struct {
	baselineDir string
	workloads   []load.Workload
	dirs        []string
	processes   []int
	duration    time.Duration
	rounds      int
	locks       int
	outage      string
	asJSON      bool
	worker      bool
}

// Command returns `lockfs bench`.
func Command() *cobra.Command {
	o := &options{}
	cmd := &cobra.Command{
		Use:   "bench [FLAGS] [WORKLOAD…] [DIR…]",
		Short: "measure lock throughput and latency",
		Long: `bench measures lock performance. It starts processes that use locks in a new directory below DIR,
and prints their throughput and latency. To involve several hosts, pass several DIRs, which must be
the same directory on different hosts' mounts; the processes are spread across them. An argument
that names a workload selects it, and any other argument is a DIR. By default, bench runs every
workload except ` + listSkipped() + `; with --beside, only those that work without locks.

` + listWorkloads() + `
If two processes ever hold the same lock, or a value reverts to an older one, bench prints an error
instead of results. Times cover one acquire and release (W1, W2, W6, W9, mixed), the wait for the
lock (W3, W4, W5, W8), or a single call. With --beside, bench alternates with the same calls in
another directory, such as a tmpfs or another FUSE file system, and compares the times; it does not
expect locking to work there. W5 requires --rounds 1 and --outage, a shell command that kills the
leader; pass DIRs on the other hosts.`,
		Example: `  lockfs bench /locks
  lockfs bench W3 W8 /mnt/host1 /mnt/host2 /mnt/host3
  lockfs bench W5 --rounds 1 --outage 'kill -9 4711' /mnt/host2 /mnt/host3
  lockfs bench W1 flock --beside /mnt/loopback --json /locks`,
		Annotations: map[string]string{"exit": `  0    success
  64   usage error
  69   DIR is not in a lockfs mount, or its daemon is not running
  70   a call failed, or mutual exclusion was violated`},
		RunE: func(cmd *cobra.Command, args []string) error {
			if o.worker {
				load.PrepareProcess()
				return load.RunWorker(cmd.InOrStdin(), cmd.OutOrStdout(), load.Files, load.CollectGarbage)
			}
			o.classifyArguments(args)
			if err := o.checkFlags(); err != nil {
				return err
			}
			return o.measureAll(cmd.OutOrStdout())
		},
	}

	f := cmd.Flags()
	f.StringVar(&o.baselineDir, "beside", "", "run the same calls in `DIR` for comparison")
	f.IntSliceVar(&o.processes, "processes", nil, "use `N,...` processes instead of each workload's defaults")
	f.DurationVar(&o.duration, "for", 500*time.Millisecond, "run each round for `DURATION`")
	f.IntVar(&o.rounds, "rounds", 5, "run `N` rounds and report the median")
	f.IntVar(&o.locks, "locks", 100000, "W4: hold `N` locks at once")
	f.StringVar(&o.outage, "outage", "", "W5: shell `COMMAND` that kills the leader")
	f.BoolVar(&o.asJSON, "json", false, "print JSON")
	f.BoolVar(&o.worker, "worker", false, "")
	f.Lookup("worker").Hidden = true
	return cmd
}

// listWorkloads returns the table of workloads for the help text.
func listWorkloads() string {
	b := &strings.Builder{}
	for _, w := range load.Workloads {
		fmt.Fprintf(b, "  %-6s %s (%s)\n", w.Name, w.Description, strings.Trim(strings.ReplaceAll(fmt.Sprint(w.Clients), " ", ", "), "[]"))
	}
	return b.String()
}

// listSkipped lists, for the help text, the workloads that run only when requested by name.
func listSkipped() string {
	var names []string
	for _, w := range load.Workloads {
		if !w.Default {
			names = append(names, w.Name)
		}
	}
	last := len(names) - 1
	return strings.Join(names[:last], ", ") + " and " + names[last]
}

// classifyArguments separates the arguments into workload names and directories. If no argument
// names a workload, it selects the default workloads.
func (o *options) classifyArguments(args []string) {
	for _, arg := range args {
		if w, ok := load.Find(arg); ok {
			o.workloads = append(o.workloads, w)
		} else {
			o.dirs = append(o.dirs, arg)
		}
	}
	if len(o.workloads) > 0 {
		return
	}
	for _, w := range load.Workloads {
		if w.Default && (o.baselineDir == "" || w.Beside) {
			o.workloads = append(o.workloads, w)
		}
	}
}

// Upper limits for --processes and --locks.
const (
	maxProcesses = 256
	maxLocks     = 10_000_000
)

func (o *options) checkFlags() error {
	for _, n := range o.processes {
		if n < 1 || n > maxProcesses {
			return exit.Usagef("bench", "%d processes: expected 1 to %d", n, maxProcesses)
		}
	}
	hasValidDuration := o.duration > 0 && o.duration <= time.Minute
	hasValidRounds := o.rounds >= 1 && o.rounds <= 1000
	hasValidLocks := o.locks >= 1 && o.locks <= maxLocks
	if !hasValidDuration || !hasValidRounds || !hasValidLocks {
		return exit.Usagef("bench", "expected --for up to 1m, --rounds 1 to 1000, --locks 1 to %d", maxLocks)
	}
	for _, w := range o.workloads {
		switch {
		case w.Name == "W5" && o.outage == "":
			return exit.Usagef("bench", "W5 needs --outage COMMAND, which kills the leader")
		case w.Name == "W5" && o.rounds > 1:
			return exit.Usagef("bench", "W5 kills the leader only once: pass --rounds 1")
		case o.baselineDir != "" && !w.Beside:
			return exit.Usagef("bench", "%s measures locks: omit --beside", w.Name)
		}
	}
	for _, dir := range o.dirs {
		if _, err := os.Stat(dir); os.IsNotExist(err) && !strings.Contains(dir, "/") {
			return exit.Usagef("bench", "%q is neither a workload nor a directory", dir)
		}
	}
	return nil
}

// clientCounts returns the client counts at which to measure a workload.
func (o *options) clientCounts(w load.Workload) []int {
	if len(o.processes) == 0 || w.FixedClients {
		return w.Clients
	}
	return o.processes
}
