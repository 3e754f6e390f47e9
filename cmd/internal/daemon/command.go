package daemon

import (
	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// Version is the lockfs version that this binary reports.
const Version = "0.14.0-dev"

// Command returns `lockfs mount`.
func Command() *cobra.Command {
	o := &settings.Options{}
	cmd := &cobra.Command{
		Use:   "mount [FLAGS] MOUNTPOINT [VIEW:MOUNTPOINT…]",
		Short: "run the daemon and mount the lock tree",
		Long: `mount runs the daemon in the foreground and serves the lock tree at MOUNTPOINT until it receives
SIGTERM or SIGINT. Once the mounts respond, it prints "ready" to standard output and sends READY=1
to systemd. It logs to standard error. With no flags, it runs a single-host cluster and keeps its
data in /var/lib/lockfs (root) or $XDG_STATE_HOME/lockfs (other users).

VIEW selects how programs see the tree at a mount point. The default is the lock view.

  lock    opening a file locks it: PW for O_WRONLY, EX for O_RDWR, any mode through an alias such
          as name@pr; O_RDONLY takes no lock
  posix   only flock(2) and fcntl(2) take locks; for programs that do their own locking
  dlmfs   the interface of the kernel's ocfs2_dlmfs; for programs that use libo2dlm

As root, the daemon first makes each mount point immutable, so that no program locks a local file
there while the daemon is down. It moves empty files aside, and refuses a directory that contains
data. The flag stays after the daemon stops; chattr -i removes it. Without root, the daemon takes
away the directory's write permissions instead.

Every flag can also be set in the environment (LOCKFS_DATA_DIR for --data-dir) or in the TOML file
named by --config. Flags override the environment, which overrides the file.

On SIGTERM or SIGINT, the daemon refuses new requests and gives processes the --drain period to
release their locks. Any locks still held after that are lost. A second signal skips the wait.

With --join, the host discovers the other hosts by gossip and waits until it is a member of their
cluster. It rejoins on every later start, even with a new address or name, and never creates a
cluster on its own: if all hosts have the same settings, run lockfs init once on one of them.
Without --join, the daemon creates a single-host cluster that others can join. Unless --bind and
--gossip are loopback addresses, the host needs --secret-file, certificates and a gossip key, or
--insecure. Without any of these, the daemon talks only to daemons that run as the same user or as
root, and can read its data directory. A stopped host remains a member until you remove it with
lockfs leave.

Two clusters would grant the same locks. A daemon without --join therefore refuses --reset if it
has shared a cluster with other hosts, and stops if it started with an empty data directory and a
cluster looks for a member at its address. A restored cluster does not start next to the one that
its snapshot came from. To overrule these checks, pass --allow-second-cluster once.

With --witness, the daemon only votes and stores the log, providing the third vote for a two-host
cluster. It needs no MOUNTPOINT, root privileges or FUSE, and acts as leader only until another
voter can take over.

Limits marked "cluster" apply to all hosts. A limit that you do not set keeps its current value; the
defaults shown are for a new cluster.`,
		Example: `  lockfs mount /locks
  lockfs mount --data-dir /data/lockfs /locks posix:/locks-posix dlmfs:/dlm
  lockfs mount --config /etc/lockfs/lockfs.toml /locks`,
		Annotations: map[string]string{"exit": `  0    stopped by a signal, umount or lockfs leave; everything is unmounted
  64   invalid flag, environment or configuration file
  65   the cluster rejected or removed this host, has hosts that are too old, or has a newer log;
       or this host would be a second cluster
  66   a mount point, the data directory, the secret, a certificate or a key cannot be used
  69   the data directory, or the port for --bind, --gossip or --http, is in use
  70   internal error
  71   the system refused or aborted a mount
  74   the log or a snapshot is corrupt
  75   a configured address is not on this machine, or a name does not resolve; may be temporary`},
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			_, _ = ownProgram() // resolve the path now; a reload reports any error
			launcher := takeLauncherPID()
			if launcher == 0 && needsLauncher(o) {
				return launchSuccessor()
			}

			if err := o.Load(cmd.Flags(), args); err != nil {
				return err
			}
			if o.Instance != "" { // in a container
				lowerOOMScore()
			}
			return serve(o, launcher, cmd.OutOrStdout(), cmd.ErrOrStderr())
		},
	}

	cmd.Flags().SortFlags = false
	o.Register(cmd.Flags())
	return cmd
}
