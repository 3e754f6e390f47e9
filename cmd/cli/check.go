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
		Short: "ask whether the lock of a sequencer is still held",
		Long: `check asks the cluster and the host of the lock whether the lock that SEQUENCER names is still held
with the same token. lockfs token FD --sequencer prints a sequencer, and NAME@sequencer contains
one.

Only the host that holds the lock knows whether it is still held. While that host does not answer,
check exits with 74. When its session has ended, the lock is no longer held. Locks weaker than PW
that one host grants in succession can have the same token; their sequencers are all valid while one
of these locks is held.`,
		Example: `  lockfs check "$sequencer" && apply_change`,
		Args:    argumentCount(1, 1, "SEQUENCER"),
		Annotations: exitCodes("0   the lock is held", "1   the lock is not held", "64  not a sequencer",
			"65  the caller may not search a directory above the lock", "69  no daemon answers",
			"74  this host has no contact with its cluster, or with the host of the lock"),
	}
	mount := mountFlag(cmd.Flags())
	asJSON := jsonFlag(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		m, _, err := control.Find("check", *mount)
		if err != nil {
			return err
		}
		fd, err := unix.Open(m.Control("status"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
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
				Do: "ask for permission to search the directories above it"}
		case errors.Is(err, unix.EHOSTUNREACH):
			return &exit.Error{Op: "check", Path: m.Point, Err: err, Code: exit.Lost,
				What: "the host of the lock does not answer, so it is unknown whether the lock is held",
				Do:   "refuse the request that came with the sequencer, or try again; lockfs hosts shows the hosts"}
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
