package cli

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/input"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

func certCommand() *cobra.Command {
	return commandGroup(&cobra.Command{
		Use:   "cert",
		Short: "create TLS certificates for the hosts of a cluster",
		Long: `cert creates the certificates that hosts use to authenticate each other (mutual TLS 1.3). Create the
cluster's certificate authority (CA) once, then one certificate per host. Any host with a
certificate signed by the CA can join, so use a separate CA for each cluster, and keep its key where
only the operator can read it.`,
		Example: `  lockfs cert ca
  lockfs cert host host1 --address 10.0.0.1
  scp ca.pem host1.pem host1-key.pem host1:/etc/lockfs/`,
	}, certCACommand(), certHostCommand())
}

// daysFlag adds the --days flag with the given default.
func daysFlag(fs *pflag.FlagSet, usual cert.Days) *int {
	return fs.Int("days", int(usual), "make the certificate valid for `N` days")
}

// checkDays validates the value of --days.
func checkDays(op string, n int) (cert.Days, error) {
	if n < 1 || n > int(cert.MaxDays) {
		return 0, exit.Usagef(op, "--days %d: expected 1 to %d", n, cert.MaxDays)
	}
	return cert.Days(n), nil
}

func dirFlag(fs *pflag.FlagSet) *string {
	return fs.String("dir", ".", "write the files to `DIR`")
}

func certCACommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "ca [FLAGS]",
		Short: "create a cluster's certificate authority: ca.pem and ca-key.pem",
		Long: `ca creates the certificate ca.pem and its key, ca-key.pem. Copy ca.pem to every host (--tls-ca). The
key signs host certificates; do not copy it to any host. Existing files are never overwritten.

To rotate the CA, first install both CA certificates in one file on every host (cat ca.pem
new/ca.pem), then host certificates signed by the new CA, and finally the new CA certificate alone.
Daemons pick up the new files without a restart.`,
		Example: `  lockfs cert ca
  mkdir new && lockfs cert ca --dir new   # a second CA, for a rotation`,
		Args:        argumentCount(0, 0, ""),
		Annotations: exitCodes("0   success", "64  usage error", "73  a file already exists, or cannot be created"),
	}
	cmd.Flags().SortFlags = false
	dir, days := dirFlag(cmd.Flags()), daysFlag(cmd.Flags(), cert.CADays)
	title := cmd.Flags().String("name", "lockfs", "use `NAME` as the certificate's human-readable name")

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		d, err := checkDays("cert ca", *days)
		if err != nil {
			return err
		}
		pair, err := cert.NewCA(*title, d, time.Now())
		if err != nil {
			return err
		}
		return writePair(cmd, pair, filepath.Join(*dir, "ca.pem"), filepath.Join(*dir, "ca-key.pem"))
	}
	return cmd
}

func certHostCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "host NAME --address ADDR [FLAGS]",
		Short: "create a host certificate: NAME.pem and NAME-key.pem",
		Long: `host creates a host certificate, NAME.pem, signed by the CA, and its key, NAME-key.pem (--tls-cert,
--tls-key). ADDR is the address that other hosts connect to: the host part of --advertise, or of
--bind if --advertise is not set. The certificate never expires later than the CA's.

To renew a certificate, create it in another directory and replace both old files. The daemon picks
them up without a restart. It logs warnings during the last 30 days before a certificate expires.`,
		Example: `  lockfs cert host host1 --address 10.0.0.1
  lockfs cert host host2 --address 10.0.0.2,host2.example.com --days 365`,
		Args: argumentCount(1, 1, "NAME"),
		Annotations: exitCodes("0   success", "64  usage error", "66  the CA's files cannot be used",
			"73  a file already exists, or cannot be created"),
	}

	f := cmd.Flags()
	f.SortFlags = false
	addresses := f.StringSlice("address", nil, "the IP address or DNS name `ADDR` that other hosts connect to; can be repeated")
	caCert := f.String("ca", "ca.pem", "read the CA certificate from `FILE`")
	caKey := f.String("ca-key", "ca-key.pem", "read the CA's private key from `FILE`")
	dir, days := dirFlag(f), daysFlag(f, cert.HostDays)

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		const op = "cert host"
		d, err := checkDays(op, *days)
		if err != nil {
			return err
		}
		if len(input.List(*addresses)) == 0 {
			return exit.Usagef(op, "--address is missing: a certificate is valid for the address that other hosts connect to")
		}
		if args[0] == "" || args[0] == "ca" || strings.ContainsAny(args[0], "/\x00") || strings.HasPrefix(args[0], ".") {
			return exit.Usagef(op, "%q is not a host name", args[0])
		}

		ca, err := readCA(*caCert, *caKey)
		if err != nil {
			return err
		}
		pair, err := ca.NewHostCert(args[0], input.List(*addresses), d, time.Now())
		if err != nil {
			return &exit.Error{Op: op, Path: args[0], What: err.Error(), Code: exit.Usage}
		}
		return writePair(cmd, pair, filepath.Join(*dir, args[0]+".pem"), filepath.Join(*dir, args[0]+"-key.pem"))
	}
	return cmd
}

// readCA loads a certificate authority from its certificate and key files.
func readCA(certFile, keyFile string) (*cert.Authority, error) {
	wrong := func(file string, err error) error {
		e := &exit.Error{Op: "cert host", Path: file, What: err.Error(), Do: "create a CA with lockfs cert ca, and pass its files with --ca and --ca-key",
			Code: exit.NoInput}
		if path := (*fs.PathError)(nil); errors.As(err, &path) {
			e.What = path.Err.Error()
		}
		return e
	}

	text, err := os.ReadFile(certFile)
	if err != nil {
		return nil, wrong(certFile, err)
	}
	key, err := cert.ReadSecret(keyFile)
	if err != nil {
		return nil, wrong(keyFile, err)
	}
	ca, err := cert.ParseAuthority(cert.Pair{Cert: text, Key: key})
	if err != nil {
		return nil, wrong(certFile, err)
	}
	return ca, nil
}

// writePair writes a certificate and its key, and prints the names of the files.
func writePair(cmd *cobra.Command, pair cert.Pair, certFile, keyFile string) error {
	if err := pair.Write(certFile, keyFile); err != nil {
		return createError(commandName(cmd), err)
	}
	output.Linef(cmd.OutOrStdout(), "%s", certFile)
	output.Linef(cmd.OutOrStdout(), "%s", keyFile)
	return nil
}
