package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

func tokenCommand() *cobra.Command {
	var sequencer bool
	cmd := &cobra.Command{
		Use:   "token FD",
		Short: "print the fencing token of the lock on a file descriptor",
		Long: `token prints the fencing token of the lock on a file descriptor. A file's token increases with every
PW or EX grant, across all hosts and restarts. Send it with each request to the service you are
protecting, which should reject any token lower than the highest it has seen. With --sequencer,
token prints the lock's sequencer (a string containing its path, mode and token) for use with lockfs
check.`,
		Example: `  exec 9<>/locks/a || exit
  curl -H "Lock-Token: $(lockfs token 9)" …
  lockfs check "$(lockfs token 9 --sequencer)"`,
		Args: argumentCount(1, 1, "FD"),
		Annotations: exitCodes("0   success", "64  usage error, or FD is not open", "65  the descriptor holds no lock",
			"69  FD is not a file in a lockfs mount", "74  the lock was lost"),
	}
	cmd.Flags().BoolVar(&sequencer, "sequencer", false, "print the sequencer instead")
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		fd, info, err := control.Descriptor("token", args[0])
		if err != nil {
			return err
		}

		if *asJSON || sequencer {
			seq, err := ioc.SequencerOf(fd)
			if err != nil {
				return exit.Of("token", exit.FD(fd), err)
			}
			if !*asJSON {
				_, err = fmt.Fprintln(cmd.OutOrStdout(), seq.Text)
				return err
			}
			return output.JSON(cmd.OutOrStdout(), struct {
				Token     uint64 `json:"token"`
				Mode      string `json:"mode"`
				Path      string `json:"path"`
				Bytes     []byte `json:"path-bytes,omitempty"` // see control.NonUTF8
				Sequencer string `json:"sequencer"`
			}{seq.Token, queue.Mode(info.Mode).String(), info.Path, control.NonUTF8(info.Path), seq.Text})
		}

		t, err := ioc.TokenOf(fd)
		if err != nil {
			return exit.Of("token", exit.FD(fd), err)
		}
		_, err = fmt.Fprintln(cmd.OutOrStdout(), t.Token)
		return err
	}
	return cmd
}
