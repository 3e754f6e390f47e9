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
		Short: "print the fencing token of a descriptor's lock",
		Long: `token prints the fencing token of the lock of a descriptor. The tokens of a file grow with every
grant of PW and EX, on all hosts and across restarts. Send the token with each request to a third
party, which refuses a request whose token is lower than the highest it has seen. With --sequencer,
token prints the sequencer of the lock (path, mode and token in one word) for lockfs check.`,
		Example: `  exec 9<>/locks/a || exit
  curl -H "Lock-Token: $(lockfs token 9)" …
  lockfs check "$(lockfs token 9 --sequencer)"`,
		Args: argumentCount(1, 1, "FD"),
		Annotations: exitCodes("0   printed", "64  wrong usage, or FD is not open", "65  the descriptor holds no lock",
			"69  FD is not a file of a lockfs mount", "74  the lock was lost"),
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
