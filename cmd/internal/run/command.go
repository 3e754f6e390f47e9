package run

import (
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/queue"
)

const runHelp = `run takes a lock on PATH, runs CMD, and releases the lock when CMD exits. Its options and exit codes
follow flock(1). PATH is created if it does not exist, as a directory if it ends with a slash, but
its parent is not. If PATH is a directory, run locks the directory itself. In an application's
directory, PATH can end in a key, such as order:7. CMD receives these environment variables:

  LOCKFS_PATH    the absolute path of the lock file
  LOCKFS_MODE    the granted mode
  LOCKFS_TOKEN   the lock's fencing token
  LOCKFS_FD      the inherited file descriptor of the lock (not set with -o)
  LOCKFS_SLOT    the number of the slot, with --slots

If the lock is lost, run terminates CMD and all its descendants before the next holder starts.

To lock a file descriptor that is open in the calling shell, pass its number instead of PATH and
omit CMD. If the descriptor already holds a lock, run converts it.`

// Command returns the `lockfs run` command.
func Command(version string) *cobra.Command {
	cmd, _ := newCommand()
	cmd.Version = version
	return cmd
}

func newCommand() (*cobra.Command, *options) {
	o := &options{commandName: "run", onLoss: unix.SIGTERM}
	cmd := &cobra.Command{
		Use: `run [OPTIONS] PATH [--] CMD [ARG…]
  lockfs run [OPTIONS] PATH -c 'SHELL COMMAND'
  lockfs run [OPTIONS] --slots N DIR [--] CMD [ARG…]
  lockfs run [OPTIONS] FD`,
		Short: "run a command under a lock, like flock(1)",
		Long:  runHelp,
		Example: `  lockfs run /locks/migrate -- ./migrate.sh             # waits for its turn
  lockfs run -n /locks/nightly -- ./nightly.sh          # gives up if the lock is busy
  lockfs run -s -w 5 /locks/db/orders -- report         # shared, waits at most 5 s
  lockfs run --once-per 1d /locks/backup -- backup      # in every host's crontab
  lockfs run --slots 2 /locks/restart -- restart-me     # on every host: two at a time`,
		Annotations: map[string]string{"exit": `  N    CMD's exit code, or 128+N if it was killed by signal N
  0    with --once-per, also if another call's run in this period has succeeded (or the code set
       with -E)
  1    not granted in time, or the orphan lock has a different mode (or the code set with -E);
       with --once-per, also if CMD was skipped and this period's run has not succeeded
  64   usage error, --grace is too long, or DIR has a different number of slots
  65   waiting would deadlock, or no permission for the mode;
       with --once-per, also if PATH belongs to another job, or a restore has lost its record
  66   PATH cannot be opened, or has no orphan lock to adopt
  69   CMD cannot be executed, or PATH is not in a lockfs mount
  71   out of memory or file descriptors
  73   PATH cannot be created, or (with --keep-output) the output cannot be written
  74   the lock was lost and CMD was terminated, or (with --once-per) the cluster has no quorum`},
		Args: func(cmd *cobra.Command, args []string) error {
			// An empty PATH usually comes from an unset shell variable, and must not mean the
			// working directory.
			if len(args) == 0 || args[0] == "" {
				return exit.Usagef("run", "PATH is missing")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			supervise.SurviveBrokenPipes()
			o.hasGrace = cmd.Flags().Changed("grace")
			if cmd.Flags().Changed("conflict-exit-code") {
				o.schedule.skipCode = int(o.waitFlags.ConflictCode)
			}
			argv, err := o.parseArguments(args)
			if err != nil {
				return err
			}
			o.catchSignals(o.isPersistent() || o.isAdoption())
			if argv == nil {
				return o.exitIfCancelled(o.lockDescriptor(strings.TrimSpace(args[0])))
			}
			return o.exitIfCancelled(o.runCommand(args[0], argv))
		},
	}

	f := cmd.Flags()
	f.SetInterspersed(false)
	f.VarP(modeFlag{o}, "mode", "m", "lock in `MODE`: nl cr cw pr pw ex (default ex)")
	f.VarPF(fixedMode{o, queue.PR}, "shared", "s", "take a shared lock (mode pr)").NoOptDefVal = "true"
	f.VarPF(fixedMode{o, queue.EX}, "exclusive", "x", "take an exclusive lock (mode ex, the default); also -e").NoOptDefVal = "true"
	o.byteRange.register(f)
	addFlockSpellings(cmd, o)
	f.Var(slotsFlag{&o.slots}, "slots", "run at most `N` commands at a time under DIR")
	o.schedule.register(f)
	f.BoolVarP(&o.unlock, "unlock", "u", false, "with FD, release its lock; with CMD, run it without a lock")
	f.BoolVar(&o.reentrant, "reentrant", false, "share the lock if the caller already holds it")
	o.waitFlags.Register(f)
	f.BoolVarP(&o.closeInChild, "close", "o", false, "do not pass the descriptor to CMD")
	f.BoolVarP(&o.noFork, "no-fork", "F", false, "execute CMD without forking; only the default fence stops it if the lock is lost")
	f.FuncP("command", "c", "run `STRING` in the shell ($SHELL or /bin/sh)", func(s string) error {
		o.setShellCommand(s)
		return nil
	})
	f.DurationVar(&o.ttl, "ttl", 0, "expire the lock after `DURATION`")
	o.request.Register(f, false)
	o.owner.register(f, "with --adopt, take over only a hold of the owner `NAME`")
	o.outage.register(f)
	f.Var(lossFlag{o}, "on-loss", "if the lock is lost, send `SIGNAL` to CMD and its descendants; \"ignore\" does nothing")
	f.DurationVar(&o.grace, "grace", lease.DefaultGrace, "wait `DURATION` between --on-loss and SIGKILL; at most a fifth of the session TTL, which also caps the default")
	f.BoolVar(&o.terminatesChildren, "end-children", false, "when CMD exits, terminate its descendants before releasing the lock")
	f.Var(signalFlag{&o.onBlocking}, "on-blocking", "send `SIGNAL` to CMD when another request is waiting for this lock")
	f.BoolVar(&o.verbose, "verbose", false, "print how long it took to get the lock, and which program is executed")
	f.BoolVarP(&o.quiet, "quiet", "q", false, "do not print the holders while waiting, or who keeps the lock afterward")

	_ = cmd.RegisterFlagCompletionFunc("mode", cobra.FixedCompletions(Modes, cobra.ShellCompDirectiveNoFileComp))
	periods := []string{"1m", "5m", "15m", "30m", "1h", "6h", "12h", "1d", "1w", "month"}
	_ = cmd.RegisterFlagCompletionFunc("once-per", cobra.FixedCompletions(periods, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder))
	return cmd, o
}
