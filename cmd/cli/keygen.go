package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func keygenCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "keygen [FILE]",
		Short: "generate a cluster secret or a gossip key",
		Long: `keygen writes 32 random bytes, base64-encoded, to FILE or to standard output. The file is made
readable only by its owner, also after a redirection, and an existing FILE is never overwritten.
Copy the same file to every host and pass it as --secret-file, or as --gossip-key-file if the hosts
have their own certificates.`,
		Example:     `  lockfs keygen lockfs.secret && scp lockfs.secret host1:/etc/lockfs/`,
		Args:        argumentCount(0, 1, "FILE"),
		Annotations: exitCodes("0   success", "64  usage error", "73  FILE already exists, or cannot be created"),
		RunE: func(cmd *cobra.Command, args []string) error {
			key := cert.NewGossipKey()
			if len(args) == 0 {
				if err := output.MakePrivate(cmd.OutOrStdout()); err != nil {
					return createError("keygen", err)
				}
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
