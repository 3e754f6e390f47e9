package cli

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

func commitCommand() *cobra.Command {
	var (
		waiting   run.WaitFlags
		arguments commitArguments
	)
	cmd := &cobra.Command{
		Use:   "commit [FLAGS] DIR NAME=VALUE…",
		Short: "set several values of a directory, all or none",
		Long: `commit sets the values of files in DIR as one: after any failure all of them are stored or none. It
creates missing files. NAME ends at the first =, and VALUE is stored as it is, without a newline.
One commit has at most 1024 files and 4 MiB.

commit takes EX on DIR, so it waits for the locks of others in DIR. If its caller holds EX on DIR,
it uses that lock. A reader that needs values which belong together takes PR on DIR: lockfs run -s
DIR CMD.

With --if nothing is stored unless a file has the given generation, a number that grows with each
commit to its value: getfattr -n user.lockfs.generation FILE. A file that is missing or was never
written has generation 0.`,
		Example: `  lockfs commit /locks/db host=db2 port=5433
  lockfs commit --if host=7 /locks/db host=db3             # only if host is still as it was read
  lockfs commit --file cert=new.pem --file key=- /locks/tls <new.key`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "" {
				return exit.Usagef("commit", "DIR is missing")
			}
			return nil
		},
		Annotations: exitCodes("0   all values are stored", "1   a condition does not hold; the lock was not granted in time (or the code of -E)",
			"64  wrong usage", "65  no permission, too large, two names of one file, waiting would deadlock, or the format level",
			"    is too low",
			"66  DIR or a FILE cannot be opened, or NAME cannot be a file", "69  DIR is not in a lockfs mount", "73  no space left, or read-only",
			"74  the lock was lost or no answer came: all values are stored or none"),
		RunE: func(cmd *cobra.Command, args []string) error {
			arguments.values = args[1:]
			files, err := arguments.parse(cmd.InOrStdin())
			if err != nil {
				return err
			}
			return commitValues(args[0], files, waiting)
		},
	}
	cmd.Flags().StringArrayVar(&arguments.conditions, "if", nil, "store nothing unless `NAME=GENERATION` holds; can be repeated")
	cmd.Flags().StringArrayVar(&arguments.sources, "file", nil, "`NAME=FILE`: read a value from FILE, - for standard input; can be repeated")
	waiting.Register(cmd.Flags())
	return cmd
}

// commitValues locks a directory and stores values in it.
func commitValues(dir string, files []ioc.FileUpdate, waiting run.WaitFlags) error {
	if info, err := os.Stat(dir); err != nil {
		return exit.Of("commit", dir, err)
	} else if !info.IsDir() {
		return &exit.Error{Op: "commit", Path: dir, What: "not a directory", Do: "give the directory, then NAME=VALUE", Code: exit.NoInput}
	}
	perm, err := lockfile.NewFilePerm()
	if err != nil {
		return exit.Of("commit", dir, err)
	}
	fd, err := run.JoinOrLock("commit", dir, waiting)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	_, err = run.WithSignalsBlocked(func() (any, error) { return nil, ioc.Commit(fd, ioc.Update{Perm: perm, Files: files}) })
	if err != nil {
		return commitError(dir, err)
	}
	return nil
}

// commitError explains an error of ioc.Commit.
func commitError(dir string, err error) error {
	e := exit.Of("commit", dir, err)
	file, isOfFile := errors.AsType[*ioc.FileError](err)
	if isOfFile {
		e.Path += "/" + file.Name
	}
	switch errno, _ := errors.AsType[unix.Errno](err); {
	case errno == unix.ESTALE:
		e.What, e.Do, e.Code = "it has another generation than --if says", "read it again", exit.Busy
	case errno == unix.EACCES:
		e.What, e.Do = "no permission", "a value needs write permission, a condition read permission"
	case errno == unix.EISDIR:
		e.Do = "name only files"
	case errno == unix.EMLINK:
		e.What, e.Do, e.Code = "an earlier NAME is a hard link to the same file", "give only one of its names", exit.Refused
	case isOfFile && (errno == unix.EINVAL || errno == unix.EPERM):
		e.What, e.Do, e.Code = "no file can have this name", "choose another one", exit.NoInput
	case errno == unix.EPERM:
		e.What, e.Do = "the mount has the view dlmfs", "use one with the view lock or posix"
	case errno == unix.EBUSY:
		e.What, e.Do = "a file is in its lock delay, or its name keeps changing", "try again later"
	case errno == unix.E2BIG:
		e.What = fmt.Sprintf("more than %d files or %d MiB", ioc.MaxUpdateFiles, ioc.MaxUpdateSize>>20)
		e.Do, e.Code = "commit fewer or smaller values", exit.Refused
	case errno == unix.EIO:
		e.Do = "all values are stored or none: read them before you try again"
	case errno == unix.EOPNOTSUPP, errno == unix.ENOTTY:
		// an older daemon does not know the request
		return exit.LevelTooLow("commit", dir)
	}
	return e
}
