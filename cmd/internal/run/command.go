package run

import (
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/queue"
)

const runHelp = `run takes a lock on PATH, runs CMD and releases the lock when CMD ends. Its options and exit codes
are those of flock(1). If PATH does not exist, run creates it. If PATH is a directory, run locks the
directory itself. CMD gets these variables:

  LOCKFS_PATH    absolute path of the lock file
  LOCKFS_MODE    granted mode
  LOCKFS_TOKEN   fencing token of the lock
  LOCKFS_FD      inherited descriptor of the lock (not with -o)

While run waits for the lock, it prints the holders to standard error, for the first time after one
second.

With --once-per, CMD starts at most once in each PERIOD, on the host that asks first. The others
exit with 0. The value of PATH records the start, and lockfs jobs shows the outcome. Periods follow
the time zone of CRON_TZ, TZ or the machine. During an outage of the cluster, run keeps trying for
five minutes, or as -n and -w say; -w also waits for a daemon that is not up yet. A command that
fails is not repeated, unless you pass --retry-failed. Then a call that finds the job running waits
for it, and runs CMD itself if that run fails or is interrupted. See lockfs help cron.

Ctrl-C and Ctrl-Z work as under flock(1). A signal to run reaches CMD once. If the caller ignores
HUP or INT, CMD ignores them too; any other signal CMD must ignore by itself.

If the lock is lost, run ends CMD and all its descendants before the next holder starts: it sends
the signal of --on-loss, and SIGKILL to the processes that are left after --grace. It names those
that it may not signal. If the host has no contact with its cluster or the daemon hangs, the grace
begins so early that it is over before the lease ends. That needs a --grace of at most a fifth of
the daemon's --session-ttl. After lockfs revoke or the end of --ttl, the next holder waits for the
grace. If run itself is killed, CMD and its descendants are killed at once. If CMD dies of a signal,
the descendants that are left are ended as after a loss, and then the lock is released. If CMD exits
by itself or by SIGPIPE, or with --on-loss ignore, they are left alone, unless --end-children is
given.

With --max-outage, CMD keeps running through a network cut, a lost majority, or a crash or restart
of the daemon, for about DURATION. The lock is kept for it meanwhile, so other hosts wait that much
longer if this host dies. The option implies -o and --end-children, and needs write permission.

With --on-blocking, CMD may release its lock when it gets the signal. A deadlock of CMD with others
is therefore broken only after the daemon's --deadlock-wait.

With --slots N, at most N commands run under DIR at a time, on all hosts together. Each holds EX on
one of the files DIR/1 … DIR/N, its slot; LOCKFS_SLOT is the number. run creates DIR and the files
as needed, the files with the permissions of DIR, and leaves other names in DIR alone. Commands that
wait are queued on DIR/.queue, which lockfs why shows. Hosts take turns, each in its own order. A
waiting command that is stopped (SIGSTOP) for some seconds is overtaken. The attribute
user.lockfs.slots of DIR stores N. Only the owner of DIR and root can change it; --slots with
another N is an error. The search for deadlocks ignores a wait for a slot, because any free slot
ends it: limit the wait with -w.

With --reentrant, run joins a lock on PATH that it has inherited or that an enclosing run holds, if
that lock's mode covers the requested one. CMD gets the token and mode of that lock and is ended if
it is lost. The lock stays held after CMD, and --ttl and request flags do not change it. Commands
that have joined one lock do not exclude each other.

With --persistent the lock stays when CMD ends, whatever its exit code, and also if the host fails.
It is then an orphan lock. --adopt takes over an orphan lock of the same mode, on any host and
without waiting, and releases it when CMD ends, unless --persistent is given too. If CMD cannot be
started, or HUP INT QUIT or TERM ends run before that, both leave things as they were. lockfs revoke
also ends an orphan lock.

With --slots and --persistent the slot stays with this host, for example through a reboot. A host
has one such slot under DIR: if it asks again, it gets that one at once, or as soon as no other
process has it. With --slots, --adopt takes only the slot of this host. lockfs leave frees the slots
of the host that it removes.

With --fcntl, --start or --length, run takes a byte-range lock of the open file instead, as
F_OFD_SETLK does. It has no token.

To lock a descriptor that the calling shell has open, give its number instead of PATH, and no CMD.
If the descriptor already holds a lock, run converts it.`

// Command returns `lockfs run`.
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
		Short: "run a command under a lock, as flock(1) does",
		Long:  runHelp,
		Example: `  lockfs run -n /locks/nightly ./nightly.sh             # as flock -n
  lockfs run --once-per 1d /locks/backup -- backup      # in the crontab of every host
  lockfs run -m pr -w 5 /locks/db/orders -- report      # shared, waits at most 5 s
  lockfs run --on-blocking USR1 /locks/batch -- batch   # gets USR1 when another request waits
  lockfs run /locks/a -c 'echo $LOCKFS_TOKEN'
  lockfs run --slots 2 /locks/restart -- restart-me     # on every host: two at a time`,
		Annotations: map[string]string{"exit": `  N    exit code of CMD; 128+N if signal N ended it
  1    the lock was not granted in time, or the orphan lock has another mode (or the code of -E)
  64   wrong usage, or DIR has another number of slots
  65   waiting would deadlock, no permission for the mode, or the format level is too low
  66   PATH cannot be opened, or has no orphan lock to adopt
  69   CMD cannot be executed, or PATH is not in a lockfs mount
  71   out of memory or descriptors
  73   PATH cannot be created
  74   the lock was lost and CMD was ended; with --once-per also: the cluster has no majority`},
		Args: func(cmd *cobra.Command, args []string) error {
			// a variable that is not set does not mean the working directory
			if len(args) == 0 || args[0] == "" {
				return exit.Usagef("run", "PATH is missing")
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			o.hasGrace = cmd.Flags().Changed("grace")
			argv, err := o.parseArguments(args)
			if err != nil {
				return err
			}
			o.catchSignals(o.isPersistent() || o.isAdoption())
			if argv == nil {
				return o.endIfCancelled(o.lockDescriptor(strings.TrimSpace(args[0])))
			}
			return o.endIfCancelled(o.runCommand(args[0], argv))
		},
	}
	f := cmd.Flags()
	f.SetInterspersed(false)
	f.VarP(modeFlag{o}, "mode", "m", "lock in `MODE`: nl cr cw pr pw ex (default ex)")
	f.VarPF(fixedMode{o, queue.PR}, "shared", "s", "as -m pr").NoOptDefVal = "true"
	f.VarPF(fixedMode{o, queue.EX}, "exclusive", "x", "as -m ex; also -e").NoOptDefVal = "true"
	o.byteRange.register(f)
	addFlockSpellings(cmd, o)
	f.Var(slotsFlag{&o.slots}, "slots", "run at most `N` commands at a time under the directory DIR")
	o.schedule.register(f)
	f.BoolVarP(&o.unlock, "unlock", "u", false, "with FD: release its lock; with CMD: take none")
	f.BoolVar(&o.reentrant, "reentrant", false, "join the lock if the caller holds it already")
	o.waiting.Register(f)
	f.BoolVarP(&o.closeInChild, "close", "o", false, "do not pass the descriptor to CMD")
	f.BoolVarP(&o.noFork, "no-fork", "F", false, "execute CMD without a fork; no process then acts if the lock is lost")
	f.FuncP("command", "c", "run `STRING` in the shell ($SHELL or /bin/sh)", func(s string) error {
		o.setShellCommand(s)
		return nil
	})
	f.DurationVar(&o.ttl, "ttl", 0, "the lock is lost after `DURATION`")
	o.request.Register(f, false)
	o.outage.register(f)
	f.Var(lossFlag{o}, "on-loss", "if the lock is lost, send `SIGNAL` to CMD and its descendants; ignore: do nothing")
	f.DurationVar(&o.grace, "grace", lease.DefaultGrace, "after --on-loss, wait `DURATION` before SIGKILL; unless given, at most a fifth of the session")
	f.BoolVar(&o.endsChildren, "end-children", false, "when CMD exits, end its descendants before the lock is released")
	f.Var(signalFlag{&o.onBlocking}, "on-blocking", "send `SIGNAL` to CMD when another request waits for this lock")
	f.BoolVar(&o.verbose, "verbose", false, "print how long the lock took and which program is executed")
	f.BoolVarP(&o.quiet, "quiet", "q", false, "do not print the holders while waiting")
	_ = cmd.RegisterFlagCompletionFunc("mode", cobra.FixedCompletions(Modes, cobra.ShellCompDirectiveNoFileComp))
	periods := []string{"1m", "5m", "15m", "30m", "1h", "6h", "12h", "1d", "1w", "month"}
	_ = cmd.RegisterFlagCompletionFunc("once-per", cobra.FixedCompletions(periods, cobra.ShellCompDirectiveNoFileComp|cobra.ShellCompDirectiveKeepOrder))
	return cmd, o
}
