package cli

import (
	"errors"
	"io/fs"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// Functions that the commands share: arguments, flags and output.

// argumentCount checks the number of arguments. The message for too few arguments shows names in
// place of the missing ones.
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

// exitCodes returns the annotation with the exit codes of a command, one a line. A line that
// begins with spaces continues the one before it.
func exitCodes(lines ...string) map[string]string {
	return map[string]string{"exit": "  " + strings.Join(lines, "\n  ")}
}

// jsonFlag adds --json.
func jsonFlag(fs *pflag.FlagSet) *bool {
	return fs.Bool("json", false, "print JSON")
}

// mountFlag adds --mount.
func mountFlag(fs *pflag.FlagSet) *string {
	return fs.String("mount", "", "use the daemon whose mount contains `PATH` (default: LOCKFS_MOUNT, or the only daemon running)")
}

// firstArgument returns the first argument, or "".
func firstArgument(args []string) string {
	if len(args) == 0 {
		return ""
	}
	return args[0]
}

// createError returns the error for a file that could not be created.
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
