package fstab

import (
	"fmt"
	"io"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// Name is the name of the mount(8) helper. The lockfs binary acts as that helper when it is invoked
// under this name.
const Name = "mount.lockfs"

// The exit codes of mount(8).
const (
	exitUsage       = 1
	exitSystem      = 2
	exitInterrupted = 8
	exitNotMounted  = 32
)

// Command returns a description of mount.lockfs that is used only for its help text and man page.
// Main parses the arguments itself.
func Command() *cobra.Command {
	return &cobra.Command{
		Use:   Name + " SOURCE DIR [-sfnv] [-o OPTIONS]",
		Short: "mount helper for lockfs file systems",
		Long: `mount.lockfs is the helper that mount(8) runs for file systems of type lockfs, including /etc/fstab
entries. It starts lockfs mount in the background and returns once the mount responds. If the daemon
fails to start, it prints the error. SOURCE appears only in listings; use lockfs. umount(8) stops
the daemon.

OPTIONS are the flags of lockfs-mount(1) without the leading --, plus the following:

  config=FILE       the configuration file; you can also pass settings as options, such as
                    name=host1,bind=10.0.0.1:7420
  view=VIEW         the view for DIR: lock (default), posix or dlmfs
  also=VIEW:DIR     an additional mount point served by the same daemon; can be repeated
  log=FILE|journal  where to log (default: the journal, or /var/log/lockfs.log if there is none)

Option values cannot contain commas. For a list, repeat the option (join=10.0.0.2,join=10.0.0.3) or
use the configuration file. File names must be absolute. The options of mount(8) and systemd
(_netdev, nofail, x-systemd.…) are accepted, except remount. With ro, programs can take locks in DIR
but cannot change names or values. noexec applies only to DIR.

With join, a host waits until it is a member of a cluster, and a member waits for a quorum. After
five seconds, mount.lockfs prints what the daemon is waiting for. Ctrl-C cancels the wait and stops
the daemon. Under systemd, x-systemd.mount-timeout= limits the wait; the default is 90 s.`,
		Example: `  lockfs /locks lockfs config=/etc/lockfs.toml,_netdev,nofail 0 0
  mount -t lockfs -o data-dir=/data/lockfs,also=posix:/locks-posix lockfs /locks`,
		Annotations: map[string]string{"exit": `  0    mounted
  1    usage error or invalid setting
  2    the daemon cannot be started
  8    interrupted; not mounted
  32   not mounted; the error is printed`},
		DisableFlagParsing: true,
	}
}

// Main runs mount.lockfs and returns its exit code.
func Main(args []string, out, errs io.Writer) int {
	if len(args) == 1 && (args[0] == "-h" || args[0] == "--help") {
		cmd := Command()
		fmt.Fprintf(out, "Usage:\n  %s\n\nExamples:\n%s\n\n%s\n", cmd.Use, cmd.Example, cmd.Long)
		return 0
	}

	r, err := parse(args)
	if err != nil {
		output.Linef(errs, "%s: %v; see man mount.lockfs", Name, err)
		return exitUsage
	}
	r.dir, err = filepath.Abs(r.dir)
	if err != nil {
		output.Linef(errs, "%s: %v", Name, err)
		return exitSystem
	}

	if r.verbose {
		output.Linef(out, "lockfs %s", strings.Join(r.daemonArguments(), " "))
	}
	if r.fake {
		return 0
	}
	code := r.startDaemon(errs)

	if code == 0 && r.noExec {
		// noexec is a property of the mount point, so it survives a reload.
		err := unix.Mount("", r.dir, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NOEXEC|unix.MS_NOSUID|unix.MS_NODEV, "")
		if err != nil {
			output.Linef(errs, "%s: %s is mounted without noexec, which only root can set: %v", Name, r.dir, err)
		}
	}
	return code
}
