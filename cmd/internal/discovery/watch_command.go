package discovery

import (
	"context"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs"
)

const watchHelp = `watch follows the value of a file, the values in a directory, or with --members, the directory's
members. It prints the current state and then each new one, as NAME VALUE lines in name order. An
empty line ends each state of a directory, and stands for a file that has no value.

With CMD, watch runs it for each state instead, with the lines on its standard input. It runs one
command at a time, and merges the changes that arrive meanwhile. If CMD fails, watch runs it again
after 1 s, and then less often, but at least every 10 s. On SIGTERM or SIGINT, watch sends SIGTERM
to a running CMD, and waits for it.

While the daemon is down or has no contact with its cluster, watch says so once and runs nothing. It
creates nothing, and treats a missing PATH as empty.

In the lines, a value's final newline is dropped. Backslashes and unprintable characters are escaped
as in Go, such as \\, \n and \xff, and so are the spaces in a name, as \x20. With --json, each state
is one line with an array of objects, which have the exact name and value. If either is not valid
UTF-8, name-bytes or value-bytes holds it in base64. A member also has host, pid and token.`

// The kernel delivers a process's signals to its main thread, even if that is waiting for a frozen
// daemon and so cannot handle them. We reserve that thread for the main goroutine, which never accesses
// the mount. Only an init function is sure to run on it.
func init() {
	if len(os.Args) > 1 && os.Args[1] == "watch" {
		runtime.LockOSThread()
	}
}

// WatchCommand returns `lockfs watch`.
func WatchCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "watch [--members] [--json] PATH [-- CMD [ARG…]]",
		Short: "follow a value, or the values or members of a directory",
		Long:  watchHelp,
		Example: `  lockfs watch /locks/leader
  lockfs watch --json /locks/settings
  lockfs watch --members /locks/web -- ./write-upstreams`,
		Annotations: map[string]string{"exit": `  0   stopped by SIGTERM or SIGINT
  64  usage error
  65  no permission, or the directory is above the size limit
  66  PATH is a file where a directory is needed
  69  CMD cannot be executed, the mount does not have the lock view, or its daemon is too old`},
	}
	wantsMembers := cmd.Flags().Bool("members", false, "list only the values that their present holders have written")
	asJSON := cmd.Flags().Bool("json", false, "print JSON, or pass it to CMD")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		argv, err := splitArguments(cmd, args, "PATH")
		if err != nil {
			return err
		}
		if name := filepath.Base(args[0]); fs.Resource(name) != name {
			return exit.Usagef("watch", "%s is an alias: omit %s", args[0], strings.TrimPrefix(name, fs.Resource(name)))
		}

		w := &watcher{path: args[0], stderr: cmd.ErrOrStderr(), format: formatLines, deliver: printTo(cmd.OutOrStdout())}
		switch {
		case *asJSON:
			w.format = formatJSON
		case argv == nil:
			w.format = formatParagraph
		}
		if argv != nil {
			p, err := findProgram("watch", argv)
			if err != nil {
				return err
			}
			w.deliver = p.feed
		}

		// Package client would warn of a dead mount, which we report ourselves.
		slog.SetDefault(slog.New(slog.DiscardHandler))

		ctx, cancel := context.WithCancel(cmd.Context())
		defer cancel()
		signals := make(chan os.Signal, 1)
		catchSignals(signals, []os.Signal{syscall.SIGTERM, syscall.SIGINT})
		go func() {
			<-signals
			signal.Stop(signals) // a second one ends the wait for the command
			cancel()
		}()
		return w.run(ctx, source{path: args[0], wantsMembers: *wantsMembers}.start(ctx))
	}
	return cmd
}
