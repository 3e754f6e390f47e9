package run

import (
	"errors"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
)

// This file has what run needs only to take the command lines of flock(1).
//
// run differs from flock(1) in these corners. A descriptor that is not open, an empty path, and a
// time for -w that is negative, inf or nan all exit with 64, where flock(1) exits with 65, 66 and
// 71. A slash after the name of a file is ignored, where flock(1) exits with 66.

// flockOptions are the long options of flock(1), with the flag of run for each. A beginning of one
// stands for it, as in getopt_long(3). The second set came with util-linux 2.41 and later; it does
// not make an abbreviation of the first set ambiguous.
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

// findProgram finds a program as execvp(3) does: also by a relative entry of PATH, and without
// PATH.
func findProgram(name string) (string, error) {
	file := name
	if _, hasPath := os.LookupEnv("PATH"); !hasPath && !strings.Contains(name, "/") {
		if binary, err := exec.LookPath("/bin/" + name); err == nil {
			return binary, nil
		}
		file = "/usr/bin/" + name
	}
	binary, err := exec.LookPath(file)
	if err != nil && !errors.Is(err, exec.ErrDot) {
		// It does not wrap err, because isOutage would take another file system's errno for ours.
		e := &exit.Error{Op: "run", Path: name, What: "cannot be executed", Do: "check the name and its permissions", Code: exit.Unavailable}
		if strings.HasPrefix(name, "-") {
			e.What, e.Do = "it follows PATH, so it was taken for CMD", "options go before PATH"
		}
		return "", e
	}
	return binary, nil
}

// isDirectory reports whether a descriptor is that of a directory. It sends no request to the
// daemon.
func isDirectory(fd int) bool {
	var st unix.Statx_t
	return unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR
}

// suitsFlock reports whether flock(2) can stand in for a request that was refused for its
// permissions. In the view posix that call takes EX on any file that the caller may read. Such a
// lock cannot have a time to live or request flags.
func (o *options) suitsFlock(fd int, info ioc.Info) bool {
	// without /proc the daemon refuses a .lock
	path, _ := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	return info.View == ioc.ViewPosix && o.requestedMode() == queue.EX && o.request.Bits() == 0 && o.ttl == 0 &&
		!isDirectory(fd) && !control.IsLockFile(path)
}

// lockByFlock takes EX with flock(2). Like that call it releases a weaker lock first.
func (o *options) lockByFlock(fd int, info ioc.Info) (ioc.Request, error) {
	how := unix.LOCK_EX
	if o.waitFlags.NoWait {
		how |= unix.LOCK_NB
	} else if o.waitFlags.Limit > 0 {
		o.timeLimit = time.After(o.waitFlags.remaining())
	}
	wait := func(f func() (ioc.Request, error)) (ioc.Request, error) { return WithSoleReleaser(fd, f) }
	if o.timeLimit != nil { // another thread ends the wait
		wait = WithSignalsBlocked
	}
	return wait(cancellable(&o.cancellation, func() (ioc.Request, error) {
		if info.State == ioc.Held && queue.Mode(info.Mode) != queue.EX {
			if err := ioc.Release(fd); err != nil {
				return ioc.Request{}, err
			}
		}
		if err := unix.Flock(fd, how); err != nil {
			return ioc.Request{}, err
		}
		t, err := ioc.TokenOf(fd)
		return ioc.Request{Mode: t.Mode, Token: t.Token}, err
	}))
}

// executeUnlocked is -u with a command: it makes the file, and executes the command without a lock.
func executeUnlocked(path string, argv []string) error {
	file, err := lockFileOf(path)
	if err != nil {
		return err
	}
	fd, err := lockfile.Open(file, unix.O_NONBLOCK)
	if err != nil {
		return fileError(file, err)
	}
	unix.Close(fd)
	binary, err := findProgram(argv[0])
	if err != nil {
		return err
	}
	return replaceProcess(binary, argv, os.Environ())
}
