package cli

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
)

// maxStdin limits what `value --set -` reads. The daemon's own limit is far lower.
const maxStdin = 64 << 20

func valueCommand() *cobra.Command {
	var set string
	cmd := &cobra.Command{
		Use:   "value FD [--set VALUE|-]",
		Short: "read or replace a value through a file descriptor",
		Long: `value prints the whole value of a file that is open in the calling shell, regardless of the file
offset. --set replaces the value and commits it immediately, which requires a PW or EX lock. VALUE
is stored exactly as given, with no newline added; pass - to read it from standard input. If the
last writer died, the value is marked invalid and is printed with a warning.

To use a path instead, read with cat PATH and write with echo VALUE >PATH. If you already hold the
lock, write to PATH@pw,held.`,
		Example: `  exec 9<>/locks/a || exit
  lockfs value 9 --set v42
  lockfs value 9`,
		Args: argumentCount(1, 1, "FD"),
		Annotations: exitCodes("0   success", "64  usage error, or FD is not open", "65  the lock mode does not allow this, or the value is too large",
			"69  FD is not a file in a lockfs mount", "73  no space left", "74  the lock was lost, or FD has none and this host cannot reach its cluster"),
	}
	cmd.Flags().StringVar(&set, "set", "", "replace the value with `VALUE`; - reads it from standard input")
	asJSON := jsonFlag(cmd.Flags())

	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := strconv.Atoi(args[0]); err != nil && args[0] != "" {
			return pathGivenError(args[0], cmd.Flags().Changed("set"))
		}
		fd, info, err := control.Descriptor("value", args[0])
		if err != nil {
			return err
		}
		if cmd.Flags().Changed("set") {
			return setValue(cmd.InOrStdin(), fd, set)
		}

		if queue.Mode(info.Mode) == queue.None {
			if fault := describeStaleViewOf(fd); fault != "" {
				return &exit.Error{Op: "value", Path: exit.FD(fd), What: fault, Code: exit.Lost}
			}
		}
		v, err := ioc.GetValue(fd)
		if err != nil {
			return exit.Of("value", exit.FD(fd), err)
		}
		if *asJSON {
			return output.JSON(cmd.OutOrStdout(), valueObject(v))
		}
		if !v.Valid && !isKeyWithoutValue(fd, v) {
			fmt.Fprintf(cmd.ErrOrStderr(), "lockfs: value FD %d: the value is invalid because its last writer died; write it again\n", fd)
		}
		_, err = cmd.OutOrStdout().Write(v.Data)
		return err
	}
	return cmd
}

// describeStaleViewOf calls DescribeStaleView on the mount of a descriptor. Without a lock, nothing
// else keeps its value current.
func describeStaleViewOf(fd int) string {
	path, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	if err != nil {
		return ""
	}
	m, _, err := control.Find("value", filepath.Dir(path))
	if err != nil {
		return ""
	}
	return m.DescribeStaleView()
}

// isKeyWithoutValue reports whether v is an empty value in an application's directory. A key's file
// starts out like that, and is marked invalid although nobody has died.
func isKeyWithoutValue(fd int, v ioc.Value) bool {
	path, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	return len(v.Data) == 0 && err == nil && lockfile.IsKeyDirectory(filepath.Dir(path))
}

// pathGivenError tells a user who passed a path instead of a descriptor what to type instead.
func pathGivenError(path string, isWrite bool) error {
	advice := fmt.Sprintf("to read the value, run cat %q", path)
	if isWrite {
		advice = fmt.Sprintf("run echo VALUE >%q, or echo VALUE >%q if you already hold the lock", path, path+"@pw,held")
	}
	return &exit.Error{Op: "value", Path: path, What: "expected the number of a descriptor, not a path", Do: advice, Code: exit.Usage}
}

// valueObject returns the JSON form of a value: text if it is valid UTF-8, and base64 otherwise.
func valueObject(v ioc.Value) any {
	out := struct {
		Value      *string `json:"value,omitempty"`
		Base64     []byte  `json:"base64,omitempty"`
		Generation uint64  `json:"generation"`
		Valid      bool    `json:"valid"`
	}{Generation: v.Generation, Valid: v.Valid}
	if text := string(v.Data); utf8.ValidString(text) {
		out.Value = &text
	} else {
		out.Base64 = v.Data
	}
	return out
}

func setValue(stdin io.Reader, fd int, set string) error {
	data := []byte(set)
	if set == "-" {
		var err error
		if data, err = io.ReadAll(io.LimitReader(stdin, maxStdin)); err != nil {
			return exit.Of("value", "standard input", err)
		}
	}
	if _, err := ioc.SetValue(fd, data); err != nil {
		return exit.Of("value", exit.FD(fd), err)
	}
	return nil
}
