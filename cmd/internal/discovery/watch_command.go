package discovery

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs"
)

const watchHelp = `watch follows the value of a file, the values in a directory, or with --members, the directory's
members. It prints the current state and then each new one, as NAME VALUE lines in name order. An
empty line ends each state of a directory, and stands for a file that has no value.

An editor's save is one change, without its temporary files. So a removal, a rename and a file that
cp(1) creates can show a second later.

With CMD, watch runs it for each state instead, with the lines on its standard input. It runs one
command at a time, at most once per --interval, and merges the changes that arrive meanwhile. If CMD
fails or exceeds --timeout, watch runs it again after 1 s, and then less often, but at least every
10 s. To end CMD after that time, or on SIGTERM or SIGINT, watch sends SIGTERM to it and all its
descendants, and SIGKILL 10 s later. It does the same to what a failed CMD has left behind, unless
--once is given.

While the daemon is down or has no contact with its cluster, watch says so once and runs nothing. It
creates nothing, and treats a missing PATH as empty, but does not run CMD before PATH has existed.

In the lines, a value's final newline is dropped. Backslashes and unprintable characters are escaped
as in Go, such as \\, \n and \xff, and so are the spaces in a name, as \x20. With --json, each state
is one line with an array of objects, which have the exact name and value. If either is not valid
UTF-8, name-bytes or value-bytes holds it in base64. A member also has host, pid and token.`

const (
	defaultInterval = time.Second
	defaultTimeout  = 30 * time.Second
)

// WatchCommand returns `lockfs watch`.
func WatchCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watch [FLAGS] PATH [-- CMD [ARG…]]",
		Short: "follow a value, or the values or members of a directory",
		Long:  watchHelp,
		Example: `  lockfs watch /locks/leader
  lockfs watch --json /locks/settings
  lockfs watch --members /locks/web -- ./write-upstreams
  lockfs watch --once --members /locks/web    # print the list, and exit`,
		Annotations: map[string]string{"exit": `  0   stopped by SIGTERM or SIGINT; with --once, the state was delivered
  N   (with --once) CMD's exit code, 124 after --timeout, or 1 after a signal
  64  usage error
  65  no permission, or the directory is above the size limit
  66  PATH is a file where a directory is needed, or (with --once) does not exist
  69  CMD cannot be executed, the mount does not have the lock view, or its daemon is too old`},
	}
	wantsMembers := cmd.Flags().Bool("members", false, "list only the values that their present holders have written")
	asJSON := cmd.Flags().Bool("json", false, "print JSON, or pass it to CMD")
	isOnce := cmd.Flags().Bool("once", false, "exit after the first state, and do not repeat a CMD that fails")
	interval := cmd.Flags().Duration("interval", defaultInterval, "start CMD at most once per `DURATION`")
	timeout := cmd.Flags().Duration("timeout", defaultTimeout, "terminate CMD after `DURATION`; 0 means never")
	for _, name := range []string{"interval", "timeout"} {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.NoFileCompletions) // fails only for an unknown flag
	}

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		argv, err := splitArguments(cmd, args, "PATH")
		if err != nil {
			return err
		}
		if name := filepath.Base(args[0]); fs.Resource(name) != name {
			return exit.Usagef("watch", "%s is an alias: omit %s", args[0], strings.TrimPrefix(name, fs.Resource(name)))
		}
		for name, value := range map[string]time.Duration{"interval": *interval, "timeout": *timeout} {
			if argv == nil && cmd.Flags().Changed(name) {
				return exit.Usagef("watch", "--%s needs CMD", name)
			}
			if value < 0 {
				return exit.Usagef("watch", "--%s must not be negative", name)
			}
		}

		w := &watcher{path: args[0], stderr: cmd.ErrOrStderr(), format: formatLines, deliver: printTo(cmd.OutOrStdout()), isOnce: *isOnce}
		switch {
		case *asJSON:
			w.format = formatJSON
		case argv == nil && !*isOnce:
			w.format = formatParagraph
		}
		if argv != nil {
			p, err := findProgram("watch", argv)
			if err != nil {
				return err
			}
			p.isRetried = !*isOnce
			w.deliver = feedTo(p, *timeout)
			w.hasCommand = true
			w.interval = *interval
		}

		// Package client would warn of a dead mount, which we report ourselves.
		slog.SetDefault(slog.New(slog.DiscardHandler))

		supervise.SurviveBrokenPipes()
		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()
		signals := make(chan os.Signal, 1)
		catchSignals(signals, []os.Signal{syscall.SIGTERM, syscall.SIGINT})
		go func() {
			<-signals
			signal.Stop(signals) // a second one kills us, and with us the command
			cancel()
		}()
		if *isOnce {
			w.awaitLatestState(ctx)
		}
		updates := source{path: args[0], wantsMembers: *wantsMembers}.start(ctx)
		return supervise.ReapOrphansDuring(func() error { return w.run(ctx, updates) })
	}
	return cmd
}
