package run

import (
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/run/internal/supervise"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/queue"
)

const runHelp = `run takes a lock on PATH, runs CMD, and releases the lock when CMD exits. Its options and exit codes
follow flock(1). PATH is created if it does not exist, but its parent directory is not. If PATH is a
directory, run locks the directory itself. CMD receives these environment variables:

  LOCKFS_PATH    the absolute path of the lock file
  LOCKFS_MODE    the granted mode
  LOCKFS_TOKEN   the lock's fencing token
  LOCKFS_FD      the inherited file descriptor of the lock (not set with -o)

If run has to wait for more than a second, it reports the lock's holders on standard error. It keeps
waiting while the cluster has no quorum, and for up to five minutes while the daemon restarts.

With --once-per, CMD starts at most once per PERIOD, on whichever host gets the lock first; the
others exit with code 0. The start is recorded in the value of PATH, and lockfs jobs shows the
outcome. Periods use the time zone from CRON_TZ, TZ or the machine. During a cluster outage, run
retries for five minutes unless you pass -n or -w; -w also waits for a daemon that is not up yet. A
failed command is not retried unless you pass --retry-failed. With that flag, a call that finds the
job running waits for it, and runs CMD itself if that run fails or is interrupted. --keep-output
passes CMD's output through pipes, and stores its last 3 KiB if the run does not succeed; anybody
who can read PATH can read them with lockfs jobs --output. See lockfs help cron.

Ctrl-C and Ctrl-Z work as they do under flock(1). A signal sent to run reaches CMD once. If the
caller ignores HUP or INT, so does CMD; other ignored signals are not inherited.

If the lock is lost, run terminates CMD and all its descendants before the next holder starts. It
sends the --on-loss signal, then SIGKILL to any process still alive after --grace, and reports those
that it has no permission to signal. If the host is partitioned from its cluster or the daemon
hangs, the grace period starts early enough to finish before the lease expires, provided that
--grace is at most a fifth of the daemon's --session-ttl. After lockfs revoke, or when --ttl
expires, the next holder waits for the grace period. If run itself is killed, CMD and its
descendants are killed immediately. If CMD dies from a signal, its remaining descendants are
terminated in the same way as after a lost lock, and then the lock is released. If CMD exits
normally or from SIGPIPE, or with --on-loss ignore, they are left running unless you pass
--end-children.

With --max-outage, CMD keeps running for about DURATION through a network partition, a loss of
quorum, or a daemon crash or restart. The lock stays reserved, so other hosts wait that much longer
if this host dies. This option implies -o and --end-children, and requires write permission.

With --on-blocking, CMD may release its lock in response to the signal, so a deadlock that involves
CMD is broken only after the daemon's --deadlock-wait.

With --slots N, DIR is a semaphore: at most N commands run under it at a time across all hosts. Each
holds EX on one slot, a file from DIR/1 to DIR/N, whose number is in LOCKFS_SLOT. run creates DIR
and the files as needed, gives the files DIR's permissions, and leaves other names in DIR alone.
Waiting commands queue on DIR/.queue, which you can inspect with lockfs why. Hosts take turns, and
each serves its own commands in order. If a waiting command is stopped (SIGSTOP) for a few seconds,
later ones can overtake it. N is stored in DIR's user.lockfs.slots attribute, which only root and
DIR's owner can change; passing a different N is an error, but commands that are already waiting
follow a change. Deadlock detection ignores waits for a slot, because any free slot satisfies them,
so set a timeout with -w.

With --reentrant, run shares a lock on PATH that it inherited or that an enclosing run holds, if
that lock's mode is at least as strong as the requested one. CMD gets that lock's token and mode,
and is terminated if the lock is lost. The lock remains held after CMD exits, and --ttl and request
flags do not affect it. Commands that share a lock in this way do not exclude each other.

With --persistent, the lock remains as an orphan lock after CMD exits, whatever its exit code, and
even if the host fails. --adopt takes over an orphan lock of the same mode, from any host and
without waiting, and releases it when CMD exits unless you also pass --persistent. If CMD cannot be
started, or run is terminated first by HUP, INT, QUIT or TERM, both options leave the lock as it
was. You can also remove an orphan lock with lockfs revoke. A hold that has an owner can be adopted
only with the same --owner or LOCKFS_OWNER, and a caller with an owner adopts nothing else.

With both --slots and --persistent, the slot stays with this host, for example across a reboot. A
host has at most one such slot in DIR: if it requests another, it gets the same slot as soon as no
other process holds it. With --slots, --adopt takes only this host's slot. lockfs leave frees the
slots of the host that it removes.

With --fcntl, --start or --length, run takes a byte-range lock on the open file instead, like
F_OFD_SETLK. Byte-range locks have no fencing token.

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
		Example: `  lockfs run -n /locks/nightly ./nightly.sh             # like flock -n
  lockfs run --once-per 1d /locks/backup -- backup      # in every host's crontab
  lockfs run -m pr -w 5 /locks/db/orders -- report      # shared, waits at most 5 s
  lockfs run --on-blocking USR1 /locks/batch -- batch   # gets USR1 when someone else is waiting
  lockfs run /locks/a -c 'echo $LOCKFS_TOKEN'
  lockfs run --slots 2 /locks/restart -- restart-me     # on every host: two at a time`,
		Annotations: map[string]string{"exit": `  N    CMD's exit code, or 128+N if it was killed by signal N
  1    not granted in time, or the orphan lock has a different mode (or the code set with -E)
  64   usage error, or DIR has a different number of slots
  65   waiting would deadlock, no permission for the mode, or the format level is too low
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
	f.VarPF(fixedMode{o, queue.PR}, "shared", "s", "same as -m pr").NoOptDefVal = "true"
	f.VarPF(fixedMode{o, queue.EX}, "exclusive", "x", "same as -m ex or -e").NoOptDefVal = "true"
	o.byteRange.register(f)
	addFlockSpellings(cmd, o)
	f.Var(slotsFlag{&o.slots}, "slots", "run at most `N` commands at a time under DIR")
	o.schedule.register(f)
	f.BoolVarP(&o.unlock, "unlock", "u", false, "with FD, release its lock; with CMD, run it without a lock")
	f.BoolVar(&o.reentrant, "reentrant", false, "share the lock if the caller already holds it")
	o.waitFlags.Register(f)
	f.BoolVarP(&o.closeInChild, "close", "o", false, "do not pass the descriptor to CMD")
	f.BoolVarP(&o.noFork, "no-fork", "F", false, "execute CMD without forking; nothing stops it if the lock is lost")
	f.FuncP("command", "c", "run `STRING` in the shell ($SHELL or /bin/sh)", func(s string) error {
		o.setShellCommand(s)
		return nil
	})
	f.DurationVar(&o.ttl, "ttl", 0, "expire the lock after `DURATION`")
	o.request.Register(f, false)
	o.owner.register(f, "with --adopt, take over only a hold of the owner `NAME`")
	o.outage.register(f)
	f.Var(lossFlag{o}, "on-loss", "if the lock is lost, send `SIGNAL` to CMD and its descendants; \"ignore\" does nothing")
	f.DurationVar(&o.grace, "grace", lease.DefaultGrace, "wait `DURATION` between --on-loss and SIGKILL; the default is capped at a fifth of the session TTL")
	f.BoolVar(&o.terminatesChildren, "end-children", false, "when CMD exits, terminate its descendants before releasing the lock")
	f.Var(signalFlag{&o.onBlocking}, "on-blocking", "send `SIGNAL` to CMD when another request is waiting for this lock")
	f.BoolVar(&o.verbose, "verbose", false, "print how long it took to get the lock, and which program is executed")
	f.BoolVarP(&o.quiet, "quiet", "q", false, "do not print the holders while waiting")

	_ = cmd.RegisterFlagCompletionFunc("mode", cobra.FixedCompletions(Modes, cobra.ShellCompDirectiveNoFileComp))
	periods := []string{"1m", "5m", "15m", "30m", "1h", "6h", "12h", "1d", "1w", "month"}
	_ = cmd.RegisterFlagCompletionFunc("once-per", cobra.FixedCompletions(periods, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder))
	return cmd, o
}
