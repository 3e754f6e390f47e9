package run

import (
	"context"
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

// This file has the code that exists only for compatibility with flock(1).
//
// run differs from flock(1) in a few corner cases. A descriptor that is not open, an empty path,
// and a -w value that is negative, inf or nan all exit with 64, where flock(1) exits with 65, 66
// and 71 respectively. A trailing slash after a file name is ignored, where flock(1) exits with 66.

// flockOptions maps the long options of flock(1) to the flags of `lockfs run`. As with
// getopt_long(3), an option can be abbreviated to any unambiguous prefix. The options added in
// util-linux 2.41 and later are in a second map, so that they do not make abbreviations of the
// older options ambiguous.
var flockOptions = []map[string]string{
	{
		"shared": "shared", "exclusive": "exclusive", "unlock": "unlock", "nonblocking": "nonblock", "nb": "nb",
		"timeout": "timeout", "wait": "wait", "conflict-exit-code": "conflict-exit-code", "close": "close",
		"no-fork": "no-fork", "verbose": "verbose", "help": "help", "version": "version",
	},
	{"fcntl": "fcntl", "start": "start", "length": "length"},
}

// expandAbbreviation expands an abbreviated flock(1) option to the name of the corresponding
// `lockfs run` flag. Other names are returned unchanged.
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

// addFlockSpellings makes the command accept flock(1)'s -e and -V flags, as well as abbreviated
// option names.
func addFlockSpellings(cmd *cobra.Command, o *options) {
	f := cmd.Flags()
	f.SetNormalizeFunc(expandAbbreviation)
	e := f.VarPF(fixedMode{o, queue.EX}, "exclusive-too", "e", "")
	e.NoOptDefVal, e.Hidden = "true", true
	f.BoolP("version", "V", false, "print the version")
	cmd.SetVersionTemplate("lockfs {{.Version}}\n")
}

// findProgram looks up a program like execvp(3). Unlike exec.LookPath, it accepts relative entries
// in PATH, and falls back to /bin and /usr/bin if PATH is unset.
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
		// Do not wrap err, because isOutage would mistake another file system's errno for one of
		// ours.
		e := &exit.Error{Op: "run", Path: name, What: "cannot be executed", Do: "check the name and its permissions", Code: exit.Unavailable}
		switch {
		case strings.HasPrefix(name, "-"):
			e.What, e.Do = "it follows PATH, so it was taken for CMD", "options go before PATH"
		case !strings.Contains(name, "/"):
			e.Do = "$PATH has no program with that name, so give its full path"
		}
		return "", e
	}
	return binary, nil
}

// isDirectory reports whether fd refers to a directory. It sends no request to the daemon.
func isDirectory(fd int) bool {
	var st unix.Statx_t
	return unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_TYPE, &st) == nil && st.Mode&unix.S_IFMT == unix.S_IFDIR
}

// suitsFlock reports whether flock(2) can make the request. That helps after EACCES in the posix
// view, where it takes EX on any file that the caller can read. Only a plain EX request qualifies,
// because flock(2) cannot express a TTL or other lock options.
func (o *options) suitsFlock(fd int) bool {
	// Ignore errors: the daemon itself refuses flock(2) on a .lock file.
	path, _ := os.Readlink("/proc/self/fd/" + strconv.Itoa(fd))
	isPlainExclusive := o.requestedMode() == queue.EX && o.request.Bits() == 0 && o.ttl == 0
	return isPlainExclusive && !isDirectory(fd) && !control.IsLockFile(path)
}

// lockByFlock takes an EX lock with flock(2). In the posix view, any weaker lock is released first,
// as usual for that call.
func (o *options) lockByFlock(fd int, info ioc.Info) (ioc.Request, error) {
	announceListener(fd)
	how := unix.LOCK_EX
	if o.waitFlags.NoWait {
		how |= unix.LOCK_NB
	} else if o.waitFlags.Limit > 0 {
		o.timeLimit = time.After(o.waitFlags.remaining())
	}

	wait := func(f func() (ioc.Request, error)) (ioc.Request, error) { return WithSoleReleaser(fd, f) }
	if o.timeLimit != nil { // another thread may interrupt the wait
		wait = WithSignalsBlocked
	}
	return wait(cancellable(&o.cancellation, func() (ioc.Request, error) {
		if info.View == ioc.ViewPosix && info.State == ioc.Held && queue.Mode(info.Mode) != queue.EX {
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

// executeUnlocked implements `lockfs run -u PATH CMD`. It creates the lock file, and execs the
// command without taking a lock.
func (o *options) executeUnlocked(path string, argv []string) error {
	if err := o.withDirectory(path, createLockFile); err != nil {
		return err
	}
	binary, err := findProgram(argv[0])
	if err != nil {
		return err
	}
	return replaceProcess(binary, argv, os.Environ())
}

func createLockFile(path string) error {
	file, err := lockFileOf(path)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	fd, err := lockfile.OpenKey(ctx, file, unix.O_NONBLOCK)
	if err != nil {
		return fileError(file, err)
	}
	unix.Close(fd)
	return nil
}
