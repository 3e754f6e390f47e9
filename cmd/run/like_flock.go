package run

import (
	"errors"
	"os"
	"os/exec"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
)

// This file has what run needs only to take the command lines of flock(1).

// flockOptions are the long options of flock(1), with the flag of run for each. A beginning of one
// stands for it, as in getopt_long(3). The second set came with util-linux 2.41 and later; it does not
// make an abbreviation of the first set ambiguous.
var flockOptions = []map[string]string{
	{
		"shared": "shared", "exclusive": "exclusive", "unlock": "unlock", "nonblocking": "nonblock", "nb": "nb",
		"timeout": "timeout", "wait": "wait", "conflict-exit-code": "conflict-exit-code", "close": "close",
		"no-fork": "no-fork", "verbose": "verbose", "help": "help", "version": "version",
	},
	{"fcntl": "fcntl", "start": "start", "length": "length"},
}

// expandAbbreviation returns the flag for the beginning of an option of flock(1), or else the name.
func expandAbbreviation(_ *pflag.FlagSet, name string) pflag.NormalizedName {
	for _, options := range flockOptions {
		var matches []string
		for option, flag := range options {
			if strings.HasPrefix(option, name) {
				matches = append(matches, flag)
			}
		}
		if len(matches) == 1 {
			return pflag.NormalizedName(matches[0])
		} else if len(matches) > 1 {
			break
		}
	}
	return pflag.NormalizedName(name)
}

// addFlockSpellings adds -e, -V and the abbreviations.
func addFlockSpellings(cmd *cobra.Command, o *options) {
	f := cmd.Flags()
	f.SetNormalizeFunc(expandAbbreviation)
	e := f.VarPF(fixedMode{o, queue.EX}, "exclusive-too", "e", "")
	e.NoOptDefVal, e.Hidden = "true", true
	f.BoolP("version", "V", false, "print the version")
	cmd.SetVersionTemplate("lockfs {{.Version}}\n")
}

// findProgram finds a program as execvp(3) does: also by a relative entry of PATH, and without PATH.
func findProgram(name string) (string, error) {
	if _, hasPath := os.LookupEnv("PATH"); !hasPath && !strings.Contains(name, "/") {
		if binary, err := exec.LookPath("/bin/" + name); err == nil {
			return binary, nil
		}
		name = "/usr/bin/" + name
	}
	binary, err := exec.LookPath(name)
	if errors.Is(err, exec.ErrDot) {
		err = nil
	}
	return binary, err
}

// executeUnlocked is -u with a command: it makes the file, and executes the command without a lock.
func executeUnlocked(path, binary string, argv []string) error {
	file, err := lockFileOf(path)
	if err != nil {
		return err
	}
	fd, err := lockfile.Open(file, unix.O_NONBLOCK)
	if err != nil {
		return fileError(file, err)
	}
	unix.Close(fd)
	return replaceProcess(binary, argv, os.Environ())
}
