package cli

import (
	"iter"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/bench"
	"github.com/lockfs/lockfs/cmd/internal/daemon"
	"github.com/lockfs/lockfs/cmd/internal/discovery"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/fstab"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/invite"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/cmd/internal/systemd"
	"github.com/lockfs/lockfs/cmd/internal/top"
	"github.com/lockfs/lockfs/cmd/manual"
)

// Main runs the command given in os.Args and returns its exit code. If the binary was invoked as
// mount.lockfs, it acts as the mount(8) helper instead.
func Main() int {
	input.UseTZRule()
	if filepath.Base(os.Args[0]) == fstab.Name {
		return fstab.Main(os.Args[1:], os.Stdout, os.Stderr)
	}

	// mount.fuse invokes us with these arguments if systemd starts locks.mount while nothing is
	// mounted there.
	if args := os.Args; len(args) == 5 && args[1] == "lockfs" && args[3] == "-o" {
		return exit.Report(os.Stderr, &exit.Error{Op: "mount", Path: args[2], What: "no daemon has mounted it; a witness mounts nothing", Code: exit.Usage,
			Do: "see systemctl status lockfs; in /etc/fstab the type is lockfs, not fuse.lockfs"})
	}

	if daemon.IsIdle() {
		return exit.Report(os.Stderr, daemon.WaitIdle())
	}

	if discovery.IsHolder() {
		return exit.Report(os.Stderr, discovery.RunHolder())
	}

	awaited := daemon.IsAwaited()
	build := New
	// Scripts call `lockfs run` in loops, so speed it up by not building the other commands.
	if len(os.Args) > 1 && os.Args[1] == "run" {
		build = func() *cobra.Command { return newRoot(run.Command(daemon.Version)) }
	}

	root := build()
	root.SetArgs(os.Args[1:])
	command, err := root.ExecuteC()
	err = explainRefusal(err)
	if awaited {
		exit.Report(os.Stdout, err)
	}
	if command.Name() == "mount" {
		return daemon.ReportExit(os.Stderr, err)
	}
	return exit.Report(os.Stderr, err)
}

// New returns the root command with all its subcommands.
func New() *cobra.Command {
	help := helpCommand()
	root := newRoot(
		run.Command(daemon.Version), run.HoldCommand(), convertCommand(), valueCommand(), commitCommand(), noticesCommand(), tokenCommand(), checkCommand(),
		lsCommand(), top.Command(), whyCommand(), revokeCommand(), eventsCommand(), deadlocksCommand(), jobsCommand(), statusCommand(), hostsCommand(),
		daemon.Command(), daemon.ReloadCommand(), daemon.ReadyCommand(), drainCommand(), initCommand(), leaveCommand(), upgradeCommand(), snapshotCommand(), certCommand(),
		invite.Command(), invite.JoinCommand(printHosts), keygenCommand(), daemon.WatchdogCommand(), standbyCommand(), systemd.DependentsCommand(),
		discovery.RegisterCommand(), discovery.WatchCommand(), servicesCommand(), maintenanceCommand(),
		bench.Command(), versionCommand(), manCommand(), help,
	)
	root.SetHelpCommand(help)
	return root
}

// newRoot returns a root command with the given subcommands.
func newRoot(commands ...*cobra.Command) *cobra.Command {
	root := &cobra.Command{
		Use:   "lockfs",
		Short: "a distributed lock manager whose API is a file system",
		Long: `lockfs is a distributed lock manager for Linux with a file system interface. Opening a file for
writing locks it on every host until the file is closed. The file's contents are its value, which is
replicated to all hosts.

One host needs nothing but a running daemon. To add hosts, see lockfs help cluster.`,
		Example: `  lockfs mount --mkdir /locks &           # start the daemon
  lockfs run /locks/nightly -- ./job.sh   # wait for the lock, and hold it while the job runs
  exec 9<>/locks/orders || exit           # take a lock in a script
  cat /locks/orders                       # read the value; this never blocks
  lockfs why /locks/orders                # see which process holds the lock
  ls /locks/.lockfs/held/orders           # list its holders as files

  # in every host's crontab, this runs the job once a day across the cluster:
  0 3 * * *  lockfs run --once-per 1d /locks/backup -- /usr/local/bin/backup`,
		SilenceUsage:      true,
		SilenceErrors:     true,
		DisableAutoGenTag: true,
		RunE: func(cmd *cobra.Command, args []string) error {
			if wanted, _ := cmd.Flags().GetBool("version"); wanted {
				version := versionCommand()
				version.SetOut(cmd.OutOrStdout())
				return version.RunE(version, nil)
			}
			return cmd.Help()
		},
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) == 0 {
				return nil
			}
			e := &exit.Error{Op: args[0], What: "no such command", Do: "see lockfs --help", Code: exit.Usage}
			if advice := adviceFor(args[0]); advice != "" {
				e.Do = advice
				return e
			}
			suggestion := suggestCommand(cmd, args[0])
			if page, ok := manual.Find(args[0]); ok && page.Topic == args[0] {
				e.Do = "see lockfs help " + page.Topic
				if suggestion != "" {
					suggestion += " or lockfs help " + page.Topic
				}
			}
			return withSuggestion(e, suggestion)
		},
	}

	root.SetHelpTemplate(helpTemplate)
	root.Flags().BoolP("version", "V", false, "print the version")
	root.SetFlagErrorFunc(flagError)
	root.AddCommand(commands...)
	root.InitDefaultCompletionCmd("mount", "run")
	if completion, _, err := root.Find([]string{"completion"}); err == nil {
		completion.Short = "print a shell completion script"
		commandGroup(completion)
	}

	for cmd := range allCommands(root) {
		cmd.DisableFlagsInUseLine = true
		input.AcceptAsTyped(cmd.Flags())
		referToManual(cmd)
	}
	return root
}

// printHosts runs `lockfs hosts` against the daemon that uses dataDir, writing to cmd's output
// streams.
func printHosts(cmd *cobra.Command, dataDir string) error {
	root := New()
	root.SetOut(cmd.OutOrStdout())
	root.SetErr(cmd.ErrOrStderr())
	root.SetArgs([]string{"hosts", "--data-dir", dataDir})
	return root.Execute()
}

// allCommands yields cmd and, recursively, all its subcommands.
func allCommands(cmd *cobra.Command) iter.Seq[*cobra.Command] {
	return func(yield func(*cobra.Command) bool) {
		if !yield(cmd) {
			return
		}
		for _, c := range cmd.Commands() {
			for c := range allCommands(c) {
				if !yield(c) {
					return
				}
			}
		}
	}
}

// commandGroup turns cmd into a command that only groups subcommands. Run on its own, it prints its
// help.
func commandGroup(cmd *cobra.Command, below ...*cobra.Command) *cobra.Command {
	cmd.Use += " COMMAND"
	cmd.Annotations = exitCodes("0   success", "64  no such command")
	cmd.RunE = func(cmd *cobra.Command, args []string) error { return cmd.Help() }
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if len(args) > 0 {
			return withSuggestion(exit.Usagef(commandName(cmd), "%q is not a command", args[0]), suggestCommand(cmd, args[0]))
		}
		return nil
	}
	cmd.AddCommand(below...)
	return cmd
}

// commandName returns a command's full name without the leading "lockfs", such as "snapshot save".
func commandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(strings.TrimPrefix(cmd.CommandPath(), "lockfs"), " ")
}

// helpTemplate lays out the help of every command. Usage and examples come first, so that a long
// description does not push them off the first screen. Flag descriptions wrap at manual.Width.
const helpTemplate = `Usage:
  {{if .HasParent}}{{.UseLine}}{{else}}lockfs COMMAND [FLAGS] [ARGUMENTS]{{end}}{{if .HasExample}}

Examples:
{{.Example}}{{end}}

{{or .Long .Short | trimTrailingWhitespaces}}{{listCommands .}}{{listFlags .}}{{with index .Annotations "exit"}}

Exit codes:
{{.}}{{end}}{{with index .Annotations "more"}}

More: {{.}}{{end}}
`
