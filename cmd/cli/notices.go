package cli

import (
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/fs/ioc"
)

func noticesCommand() *cobra.Command {
	var (
		wait   run.Seconds
		follow bool
	)
	cmd := &cobra.Command{
		Use:   "notices FD [-f] [-w SECONDS]",
		Short: "print the queued notices for the lock on a file descriptor",
		Long: `notices prints and removes the notices queued for the lock on a file descriptor, one per line,
oldest first. A notice reports that another request is waiting for the lock (a blocking notice),
that the lock was granted, lost or chosen to break a deadlock, or that the value changed. Releasing
the lock or converting it to a weaker mode discards its blocking notices. Processes that share the
descriptor also share the queue, and each notice goes to only one of them.`,
		Example: `  exec 9<>/locks/a || exit
  lockfs notices 9 -w 60 && exec 9>&-    # release when someone else wants the lock`,
		Args: argumentCount(1, 1, "FD"),
		Annotations: exitCodes("0   at least one notice was printed", "1   there were no notices", "64  usage error, or FD is not open",
			"69  FD is not a file in a lockfs mount", "74  the lock was lost while waiting, or was lost earlier and no notices remain"),
	}
	cmd.Flags().VarP(&wait, "wait", "w", "wait up to `SECONDS` for the first notice (such as 0.5, 5s or 2m)")
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "keep printing notices until the lock is lost")
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		fd, _, err := control.Descriptor("notices", args[0])
		if err != nil {
			return err
		}
		limit := wait.Millis()
		if follow {
			limit = -1
		}

		for taken := 0; ; {
			n, err := printNotices(cmd.OutOrStdout(), fd, *asJSON)
			taken += n
			switch {
			case err != nil:
				return exit.Of("notices", exit.FD(fd), err)
			case taken > 0 && !follow:
				return nil
			}
			if ready, err := waitNotice(fd, limit); err != nil {
				if follow { // print the reason; the exit code reports the loss even if this fails
					_, _ = printNotices(cmd.OutOrStdout(), fd, *asJSON)
				}
				return exit.Of("notices", exit.FD(fd), err)
			} else if !ready {
				return exit.Status(exit.Busy)
			}
		}
	}
	return cmd
}

// printNotices dequeues and prints all pending notices, and returns how many it printed.
func printNotices(w io.Writer, fd int, asJSON bool) (n int, err error) {
	for ; ; n++ {
		notice, err := ioc.TakeNotice(fd)
		if errors.Is(err, unix.EAGAIN) {
			return n, nil
		}
		if err != nil {
			return n, err
		}
		if asJSON {
			err = output.JSON(w, noticeObject(notice.Line))
		} else {
			_, err = fmt.Fprintln(w, notice.Line)
		}
		if err != nil {
			return n, err
		}
	}
}

// noticeObject converts a notice line into the fields of a JSON object: "kind", followed by the
// line's key=value pairs.
func noticeObject(line string) control.Fields {
	kind, fields := control.ParseWords(line)
	return append(control.Fields{{Key: "kind", Value: kind}}, fields...)
}

// waitNotice waits up to millis milliseconds for a notice, or forever if millis is negative. It
// returns EIO if the lock is lost.
func waitNotice(fd int, millis int) (ready bool, err error) {
	poll := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLPRI}}
	for {
		n, err := unix.Poll(poll, millis)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || n == 0 {
			return false, err
		}
		if poll[0].Revents&unix.POLLPRI == 0 {
			return false, unix.EIO
		}
		return true, nil
	}
}
