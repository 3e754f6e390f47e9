package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/cert"
)

func keygenCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "keygen [FILE]",
		Short: "make the secret of a cluster, or a gossip key",
		Long: `keygen writes 32 random bytes, in base64, to FILE, or without FILE to standard output. Only its
owner can read FILE. An existing file is never overwritten. Copy the same file to all hosts, for
their --secret-file. Hosts with certificates of their own use it for --gossip-key-file.`,
		Example:     `  lockfs keygen lockfs.secret && scp lockfs.secret host1:/etc/lockfs/`,
		Args:        argumentCount(0, 1, "FILE"),
		Annotations: exitCodes("0   made", "64  the command line is wrong", "73  FILE already exists, or cannot be created"),
		RunE: func(cmd *cobra.Command, args []string) error {
			key := cert.NewGossipKey()
			if len(args) == 0 {
				_, err := fmt.Fprint(cmd.OutOrStdout(), key)
				return err
			}
			if err := cert.WriteNew(args[0], []byte(key), 0o600); err != nil {
				return createError("keygen", err)
			}
			return nil
		},
	}
}
