package cli

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// This file has the helpers for arguments, flags and errors that several commands share.

// argumentCount returns a validator that checks the number of positional arguments against an
// inclusive range. If there are too few, the error reads "NAMES is missing", where NAMES is the
// given string.
func argumentCount(least, most int, names string) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		switch {
		case len(args) < least:
			return exit.Usagef(commandName(cmd), "%s is missing", names)
		case len(args) > most:
			return exit.Usagef(commandName(cmd), "unexpected argument %q", args[most])
		}
		return nil
	}
}

// exitCodes returns the cobra annotation that lists a command's exit codes in its help, one per
// line. A line that starts with spaces continues the previous one.
func exitCodes(lines ...string) map[string]string {
	return map[string]string{"exit": "  " + strings.Join(lines, "\n  ")}
}

func jsonFlag(fs *pflag.FlagSet) *bool {
	return fs.Bool("json", false, "print JSON")
}

func mountFlag(fs *pflag.FlagSet) *string {
	return fs.String("mount", "", "use the daemon whose mount contains `PATH` (default: LOCKFS_MOUNT, or the only daemon running)")
}

// firstArgument returns the first argument, or "" if there is none.
func firstArgument(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

// createError converts a failure to create a file into an error with the exit code exit.NoCreate.
func createError(op string, err error) error {
	e := &exit.Error{Op: op, What: err.Error(), Code: exit.NoCreate}
	if path := (*fs.PathError)(nil); errors.As(err, &path) {
		e.Path, e.What = path.Path, path.Err.Error()
	}
	if errors.Is(err, fs.ErrExist) {
		e.What, e.Do = "it already exists and will not be overwritten", "move it away, or choose another file name"
	}
	return e
}
