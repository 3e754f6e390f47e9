package daemon

import (
	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// Version is the released version that the binary is built from.
const Version = "0.6.0-dev"

// Command returns `lockfs mount`.
func Command() *cobra.Command {
	o := &settings.Options{}
	cmd := &cobra.Command{
		Use:   "mount [FLAGS] MOUNTPOINT [VIEW:MOUNTPOINT…]",
		Short: "mount the tree of locks and serve it",
		Long: `mount serves the tree of locks at MOUNTPOINT, in the foreground, until SIGTERM or SIGINT. When the
mounts answer, it prints the line "ready" to standard output and sends READY=1 to systemd. It logs
to standard error. Without flags it is a cluster of one host with its data in /var/lib/lockfs (root)
or $XDG_STATE_HOME/lockfs (other users).

VIEW selects how programs see the tree at a mount point; MOUNTPOINT alone has the view lock.

  lock    open takes a lock: PW for O_WRONLY, EX for O_RDWR, any mode for name@pr and the like;
          none for O_RDONLY
  posix   open never locks; flock(2) and fcntl(2) do: for programs with their own lock protocol
  dlmfs   the interface of the kernel's ocfs2_dlmfs: for libo2dlm programs

Every flag can also be set in the environment (LOCKFS_DATA_DIR for --data-dir) or in the TOML file
of --config. Flags take precedence over the environment, the environment over the file.

On SIGTERM or SIGINT the daemon refuses new requests. Processes have the time of --drain to release
their locks; after that the locks are lost. A second signal ends this time at once.

With --join the host joins a cluster of several: it finds the other hosts by gossip, waits until it
is a member, and rejoins at every later start, even with another address or name. It never creates a
cluster by itself. If all hosts have the same settings, run lockfs init once on one of them. Without
--join the daemon creates a cluster of one, which others can join. If --bind or --gossip is not a
loopback address, the host needs --secret-file, or certificates and a gossip key, or --insecure.
With none of these, the daemon talks only to daemons of its own user and of root. A stopped host
stays a member; lockfs leave removes it.

With --witness the daemon only votes and keeps the log, as the third voter beside two hosts. It
needs no MOUNTPOINT, and neither root nor FUSE. It leads only until another voter can.

Limits marked "cluster" apply to all hosts. A limit that is not given keeps its value; the defaults
are those of a new cluster.`,
		Example: `  lockfs mount /locks
  lockfs mount --data-dir /srv/lockfs /locks posix:/locks-posix dlmfs:/dlm
  lockfs mount --config /etc/lockfs/lockfs.toml /locks`,
		Annotations: map[string]string{"exit": `  0    ended by a signal, by umount or after lockfs leave; everything is unmounted
  64   a flag, the environment or the file is wrong
  65   the cluster refuses this host or has removed it, or a newer version of lockfs wrote the log
  66   a mount point, the data directory, the secret, a certificate or a key cannot be used
  69   the data directory, or the port of --bind, --gossip or --http, is in use
  70   internal error
  71   the system refused a mount, or ended one
  74   the log or a snapshot is damaged
  75   this machine lacks an address of the settings, or a name is unknown; both may come later`},
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			_, _ = ownProgram() // a reload reports the error
			launcher := takeLauncherPID()
			if launcher == 0 && needsLauncher(o) {
				return launchNextRun()
			}
			if err := o.Load(cmd.Flags(), args); err != nil {
				return err
			}
			return serve(o, launcher, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}
	cmd.Flags().SortFlags = false
	o.Register(cmd.Flags())
	return cmd
}
