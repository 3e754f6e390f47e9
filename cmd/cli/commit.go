package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/run"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/state"
)

func commitCommand() *cobra.Command {
	var (
		waiting   run.WaitFlags
		arguments commitArguments
	)
	cmd := &cobra.Command{
		Use:   "commit [FLAGS] DIR NAME=VALUE…",
		Short: "set several values in a directory atomically",
		Long: `commit sets the values of several files in DIR atomically: even after a failure, either all of them
are stored or none is. Missing files are created. NAME ends at the first =, and VALUE is stored
exactly as given, with no newline added. A commit is limited to 1024 files and 4 MiB.

A new file from --file gives other users no access that its source's mode denies them, and one from
a pipe is private. Otherwise, the umask applies. An existing file keeps its mode.

commit takes an EX lock on DIR, so it waits for other processes' locks in DIR, though not for an
editor's swap file. If the caller already holds EX on DIR, that lock is used. To read a consistent
set of values, take PR on DIR: lockfs run -s DIR CMD.

With --if, nothing is stored unless the file has the given generation, a number that increases with
every commit to its value. Read it with getfattr -n user.lockfs.generation FILE. A file that is
missing or has never been written has generation 0.`,
		Example: `  mkdir -p /locks/db
  lockfs commit /locks/db host=db2 port=5433
  lockfs commit --if host=7 /locks/db host=db3             # only if host has not changed
  lockfs commit --file cert=new.pem --file key=- /locks/tls <new.key`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) == 0 || args[0] == "" {
				return exit.Usagef("commit", "DIR is missing")
			}
			return nil
		},
		Annotations: exitCodes("0   all values were stored", "1   a condition failed, or the lock was not granted in time (or the code set with -E)",
			"64  usage error", "65  no permission, too large, two names for one file, waiting would deadlock,",
			"    or DIR is ephemeral",
			"66  DIR or a FILE cannot be opened, or NAME is not usable as a file name", "69  DIR is not in a lockfs mount", "73  no space left, or read-only",
			"74  the lock was lost or the cluster did not respond; either all values were stored or none"),
		RunE: func(_ *cobra.Command, args []string) error {
			arguments.dir, arguments.values = args[0], args[1:]
			request, err := arguments.parse(os.Stdin)
			if err != nil {
				return err
			}
			return commitValues(args[0], request, waiting)
		},
	}
	cmd.Flags().StringArrayVar(&arguments.conditions, "if", nil, "commit only if the file has this generation (`NAME=GENERATION`); can be repeated")
	cmd.Flags().StringArrayVar(&arguments.sources, "file", nil, "read a value from a file, or - for standard input (`NAME=FILE`); can be repeated")
	waiting.Register(cmd.Flags())
	return cmd
}

// commitValues atomically commits updates to the files in dir. It takes an EX lock on the
// directory, unless it can reuse a lock that the caller already holds.
func commitValues(dir string, request *commitRequest, waiting run.WaitFlags) error {
	if info, err := os.Stat(dir); err != nil {
		return exit.Of("commit", dir, err)
	} else if !info.IsDir() {
		return &exit.Error{Op: "commit", Path: dir, What: "not a directory", Do: "pass the directory first, then NAME=VALUE", Code: exit.NoInput}
	}

	fd, err := run.JoinOrLock("commit", dir, waiting)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	perms, err := planNewFilePerms(dir, request.files, request.sources)
	if err != nil {
		return exit.Of("commit", dir, err)
	}
	update := ioc.Update{Perm: perms.narrowest, Files: request.files}
	if _, err := run.WithSignalsBlocked(func() (any, error) { return nil, ioc.Commit(fd, update) }); err != nil {
		return commitError(dir, err)
	}
	if _, err := run.WithSignalsBlocked(func() (any, error) { return nil, perms.widen() }); err != nil {
		return &exit.Error{Op: "commit", Path: dir, What: "all values were stored, but the mode of a new file could not be set: " + err.Error(),
			Do: fmt.Sprintf("use chmod on the files that still have mode %04o", perms.narrowest), Code: exit.Lost}
	}
	return nil
}

// fileNameIn returns the name of the file in dir that a NAME argument stands for.
func fileNameIn(dir, name string) (string, error) {
	file := control.ResolveKey(strings.TrimRight(dir, "/") + "/" + name)
	if err := control.CheckKeyName("commit", file); err != nil {
		return "", err
	}
	control.NoteKeyFile("commit", file)
	return filepath.Base(file), nil
}

// commitError converts an error from ioc.Commit into an error for the user. It adds advice and
// chooses the exit code.
func commitError(dir string, err error) error {
	e := exit.Of("commit", dir, err)
	file, isOfFile := errors.AsType[*ioc.FileError](err)
	if isOfFile {
		e.Path += "/" + file.Name
	}

	switch errno, _ := errors.AsType[unix.Errno](err); {
	case errno == unix.ESTALE:
		e.What = "the value has changed: its generation does not match --if"
		e.Do = "read it again"
		e.Code = exit.Busy
	case errno == unix.EACCES:
		e.What = "no permission"
		e.Do = "setting a value requires write permission, and a condition requires read permission"
	case errno == unix.EMEDIUMTYPE:
		e.What = "the directory is ephemeral, so each value would be deleted with its file's next lock"
		e.Do = fmt.Sprintf("unless a program relies on that, let it keep values: setfattr -n %s -v %s %s",
			state.XattrEphemeral, state.EphemeralKeys, dir)
		e.Code = exit.Refused
	case errno == unix.EISDIR:
		e.Do = "each NAME must be a regular file"
	case errno == unix.EMLINK:
		e.What = "an earlier NAME is a hard link to the same file"
		e.Do = "use only one of its names"
		e.Code = exit.Refused
	case isOfFile && (errno == unix.EINVAL || errno == unix.EPERM):
		e.What = "invalid file name"
		e.Do = "choose another one"
		e.Code = exit.NoInput
	case errno == unix.EPERM:
		e.What = "the mount has the dlmfs view"
		e.Do = "use one with the lock or posix view"
	case errno == unix.EBUSY:
		e.What = "a file is a member of a service, an open scratch file or in its lock delay, or its name keeps changing"
		e.Do = "unless lockfs services lists it, try again later"
	case errno == unix.E2BIG:
		e.What = fmt.Sprintf("the commit exceeds the limit of %d files or %d MiB", ioc.MaxUpdateFiles, ioc.MaxUpdateSize>>20)
		e.Do = "commit fewer or smaller values"
		e.Code = exit.Refused
	case errno == unix.EIO:
		e.Do = "either all values were stored or none; read them before you try again"
	}
	return e
}
