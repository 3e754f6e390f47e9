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

// Name is the name under which the binary acts as mount.lockfs.
const Name = "mount.lockfs"

// The exit codes of mount(8).
const (
	exitUsage       = 1
	exitSystem      = 2
	exitInterrupted = 8
	exitNotMounted  = 32
)

// Command returns mount.lockfs, for its help text and manual page. Main parses the arguments.
func Command() *cobra.Command {
	return &cobra.Command{
		Use:   Name + " SOURCE DIR [-sfnv] [-o OPTIONS]",
		Short: "mount a tree of locks for mount(8)",
		Long: `mount.lockfs is the program that mount(8) runs for file systems of type lockfs, and so for lines of
/etc/fstab. It starts lockfs mount in the background, waits until the mount answers, and returns. If
the daemon does not start, it prints the error. SOURCE is only shown in listings; write lockfs.
umount(8) ends the daemon.

OPTIONS are the flags of lockfs-mount(1) without --, and these:

  config=FILE       the configuration file; settings can also be options, as in
                    name=host1,bind=10.0.0.1:7420
  view=VIEW         view of DIR: lock (default), posix or dlmfs
  also=VIEW:DIR     one more mount point of the same daemon; can be repeated
  log=FILE|journal  the daemon's log (default the journal; if there is none, /var/log/lockfs.log)

The value of an option must not contain a comma. Repeat a list option (join=10.0.0.2,join=10.0.0.3),
or set it in the configuration file. File names are absolute. Options of mount(8) and systemd
(_netdev, nofail, x-systemd.…) are accepted, except remount. With ro programs can take locks on DIR,
but not change names and values. noexec holds for DIR only.

A host with join waits until it is a member of a cluster, and a member until a majority answers.
After five seconds mount.lockfs prints what the daemon waits for. Ctrl-C ends the wait and the
daemon. With systemd, x-systemd.mount-timeout= limits this time; the default is 90 s.`,
		Example: `  lockfs /locks lockfs config=/etc/lockfs.toml,_netdev,nofail 0 0
  mount -t lockfs -o data-dir=/srv/lockfs,also=posix:/locks-posix lockfs /locks`,
		Annotations: map[string]string{"exit": `  0    mounted
  1    the command line or a setting is wrong
  2    the daemon cannot be started
  8    interrupted; not mounted
  32   not mounted; the error is printed`},
		DisableFlagParsing: true,
	}
}

// Main runs mount.lockfs and returns its exit code.
func Main(args []string, out, errs io.Writer) int {
	if len(args) == 1 && (args[0] == "-h" || args[0] == "--help") {
		fmt.Fprintf(out, "%s\n\nUsage:\n  %s\n", Command().Long, Command().Use)
		return 0
	}
	r, err := parse(args)
	if err != nil {
		output.Linef(errs, "%s: %v; see man mount.lockfs", Name, err)
		return exitUsage
	}
	if r.dir, err = filepath.Abs(r.dir); err != nil {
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
		// The flag belongs to the mount point, so it stays when another daemon takes over.
		err := unix.Mount("", r.dir, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NOEXEC|unix.MS_NOSUID|unix.MS_NODEV, "")
		if err != nil {
			output.Linef(errs, "%s: %s is mounted without noexec, which only root can set: %v", Name, r.dir, err)
		}
	}
	return code
}
