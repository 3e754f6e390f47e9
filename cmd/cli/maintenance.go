package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/keyname"
	"github.com/lockfs/lockfs/lockd/state"
)

func maintenanceCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "maintenance DIR/NAME REASON | --end DIR/NAME",
		Short: "take a replica out of service, or put it back",
		Long: `maintenance takes the member NAME off the list of the service DIR, without stopping its replica. You
can run it on any host, as root or as the owner of the member's file. NAME is a key, as for lockfs
register, and must be registered. lockfs services and the status page show REASON, and running the
command again replaces it.

When the command returns, the member is off this host's list, and followers need a moment more. It
stays off the list, even if its replica or its host restarts, until you pass --end. It is then
listed again if it is healthy.`,
		Example: `  lockfs maintenance /locks/web/web1 'replacing a disk'
  lockfs maintenance --end /locks/web/web1`,
		Args: argumentCount(1, 2, "DIR/NAME"),
		Annotations: exitCodes("0   success", "64  usage error, such as an empty REASON",
			"65  no permission, or REASON is too long",
			"66  there is no such member or, with --end, it is not in maintenance",
			"69  DIR is not in a lockfs mount, or its daemon is not running", "74  this host cannot reach its cluster"),
		ValidArgsFunction: completeFirstArgumentAsPath,
	}
	isEnd := cmd.Flags().Bool("end", false, "put the member back into service")

	cmd.RunE = func(_ *cobra.Command, args []string) error {
		switch {
		case *isEnd && len(args) == 2:
			return exit.Usagef("maintenance", "--end takes no REASON")
		case !*isEnd && len(args) == 1:
			return exit.Usagef("maintenance", "REASON is missing")
		case !*isEnd && strings.TrimSpace(args[1]) == "":
			return exit.Usagef("maintenance", "REASON is empty")
		}
		file, err := findMemberFile(args[0])
		if err != nil {
			return err
		}
		if *isEnd {
			err = unix.Lremovexattr(file, state.XattrMaintenance)
		} else {
			err = unix.Lsetxattr(file, state.XattrMaintenance, []byte(args[1]), 0)
		}
		return explainMaintenanceError(args[0], file, err)
	}
	return cmd
}

// findMemberFile returns the existing file that DIR/NAME stands for. NAME is a key, or the name of
// a key's file.
func findMemberFile(path string) (file string, err error) {
	dir, name := filepath.Split(path)
	if name == "" || name == "." || name == ".." {
		return "", exit.Usagef("maintenance", "%s has no NAME after the directory", path)
	}
	if keyname.IsUnescaped(name) || strings.HasPrefix(name, ".") {
		name = keyname.Of(name)
	}
	file = dir + name

	// Another file system would accept the attribute too.
	if _, _, err := control.Locate("maintenance", file); err != nil {
		return "", err
	}
	info, err := os.Lstat(file)
	if err != nil {
		return "", explainMaintenanceError(path, file, err)
	}
	if !info.Mode().IsRegular() {
		return "", &exit.Error{Op: "maintenance", Path: path, What: "not a member's file", Do: "lockfs services lists the members", Code: exit.NoInput}
	}
	return file, nil
}

// explainMaintenanceError returns nil if err is nil. path is what the user has typed for the file.
func explainMaintenanceError(path, file string, err error) error {
	e := exit.Of("maintenance", path, err)
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENOENT), errors.Is(err, unix.ESTALE):
		e.What = "no such member"
		e.Do = "lockfs services lists the members"
		e.Code = exit.NoInput
	case errors.Is(err, unix.ENODATA):
		e.What = "it is not in maintenance"
		e.Do = "lockfs services shows its state"
		e.Code = exit.NoInput
	case errors.Is(err, unix.EACCES), errors.Is(err, unix.EPERM):
		e.What = "no permission"
		e.Do = "only root and the owner of the member's file may do this; " + control.DescribeAccess(file)
	case errors.Is(err, unix.E2BIG), errors.Is(err, unix.EFBIG):
		e.What = "REASON is too long"
		e.Do = "the limit is 4 KiB"
		e.Code = exit.Refused
	case errors.Is(err, unix.EIO):
		e.What = "this host cannot reach its cluster"
		e.Do = "check the result with lockfs services on another host"
	}
	return e
}

func completeFirstArgumentAsPath(_ *cobra.Command, args []string, _ string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}
