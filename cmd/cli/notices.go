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
		Short: "print the queued notices of a descriptor's lock",
		Long: `notices prints and removes the notices that are queued for the lock of a descriptor, oldest first,
one a line: another request waits for the lock (a blocking notice), the lock was granted, lost or
chosen to break a deadlock, or the value changed. When the lock is released or converted to a weaker
mode, its blocking notices are dropped. Processes that share the descriptor share the queue: each
notice goes to one of them.`,
		Example: `  exec 9<>/locks/a || exit
  lockfs notices 9 -w 60 && exec 9>&-    # release when another request waits`,
		Args: argumentCount(1, 1, "FD"),
		Annotations: exitCodes("0   at least one notice was printed", "1   there was none", "64  wrong usage, or FD is not open",
			"69  FD is not a file of a lockfs mount", "74  the lock was lost during the wait, or earlier and no notices are left"),
	}
	cmd.Flags().VarP(&wait, "wait", "w", "wait up to `SECONDS` for the first notice (also 0.5, 5s, 2m)")
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "wait for more until the lock is lost")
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
				if follow { // the last notice says why; the exit code tells of the loss in any case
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

// printNotices prints all queued notices and returns their number.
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

// noticeObject returns a notice as the fields of a JSON object: its kind, then its key=value words.
func noticeObject(line string) control.Fields {
	kind, fields := control.ParseWords(line)
	return append(control.Fields{{Key: "kind", Value: kind}}, fields...)
}

// waitNotice waits for a notice, for up to millis milliseconds, or without limit if millis is
// negative. If the lock is lost, it returns EIO.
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
