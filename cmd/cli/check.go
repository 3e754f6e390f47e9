package cli

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
)

func checkCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "check SEQUENCER",
		Short: "check whether the lock named by a sequencer is still held",
		Long: `check asks the cluster and the holder's host whether the lock named by SEQUENCER is still held with
the same fencing token. To get a sequencer, run lockfs token FD --sequencer or read NAME@sequencer.

Only the holder's host knows whether the lock is still held, so check exits with 74 while that host
is unreachable. Once its session has ended, the lock is no longer held. Locks weaker than PW that
one host grants in succession can share a token; their sequencers all stay valid as long as any of
these locks is held.`,
		Example: `  lockfs check "$sequencer" && apply_change`,
		Args:    argumentCount(1, 1, "SEQUENCER"),
		Annotations: exitCodes("0   the lock is held", "1   the lock is not held", "64  invalid sequencer",
			"65  no search permission on a directory above the lock", "69  no daemon responds",
			"74  this host cannot reach its cluster or the holder's host"),
	}
	mount := mountFlag(cmd.Flags())
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		m, _, err := control.Find("check", *mount)
		if err != nil {
			return err
		}

		fd, err := unix.Open(m.ControlPath("status"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
		if err != nil {
			return exit.Of("check", m.Point, err)
		}
		defer unix.Close(fd)

		answer, err := ioc.CheckSequencer(fd, args[0])
		switch {
		case errors.Is(err, unix.EINVAL):
			return exit.Usagef("check", "%q is not a sequencer", args[0])
		case errors.Is(err, unix.EACCES):
			return &exit.Error{Op: "check", Path: m.Point, Err: err, What: "no permission to see the lock of this sequencer",
				Do: "you need search permission on the directories above it"}
		case errors.Is(err, unix.EHOSTUNREACH):
			return &exit.Error{Op: "check", Path: m.Point, Err: err, Code: exit.Lost,
				What: "the holder's host is not responding, so it is unknown whether the lock is held",
				Do:   "reject the request that came with the sequencer, or try again; see lockfs hosts"}
		}
		if err != nil {
			return exit.Of("check", m.Point, err)
		}

		stands := answer.Verdict == ioc.Stands
		switch {
		case *asJSON:
			err = output.JSON(cmd.OutOrStdout(), struct {
				Stands bool   `json:"stands"`
				Token  uint64 `json:"token"`
			}{stands, answer.Token})
		case stands:
			fmt.Fprintln(cmd.OutOrStdout(), "stands")
		case answer.Token > sequencerToken(args[0]):
			fmt.Fprintf(cmd.OutOrStdout(), "does not stand: a newer token was granted, %d\n", answer.Token)
		default:
			fmt.Fprintln(cmd.OutOrStdout(), "does not stand: the lock is no longer held")
		}
		if err == nil && !stands {
			err = exit.Status(exit.Busy)
		}
		return err
	}
	return cmd
}

// sequencerToken returns the token of a valid sequencer (lockfs1:EX:TOKEN:/path).
func sequencerToken(sequencer string) uint64 {
	fields := strings.SplitN(sequencer, ":", 4)
	if len(fields) < 4 {
		return 0
	}
	token, _ := strconv.ParseUint(fields[2], 10, 64)
	return token
}
