package run

import (
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/lockfs/lockfs/lockd/process"
)

// A script can lock itself with this line:
//
//	[ "$LOCKFS_PATH" = /run/lock/job ] || exec lockfs run /run/lock/job -- sh "$0" "$@"
//
// If that name is a symbolic link, LOCKFS_PATH names its target (see pathForSuffixes). The test then
// fails under the lock too, and the script calls `lockfs run` a second time. That call could only
// wait for itself, so it runs the script under the lock that is already held, and gives it the name
// that it is looking for. The same goes for a key, because LOCKFS_PATH names the key's file.

// linkOfRerun returns the lock's absolute name if this process is such a second call. It must be
// the enclosing run's command itself, so that no other process can get in with it.
func (o *options) linkOfRerun(path string) (link string, isRerun bool) {
	held := os.Getenv("LOCKFS_PATH")
	if held == "" || os.Getenv("LOCKFS_MODE") != o.requestedMode().String() {
		return "", false
	}
	file, err := lockFileOf(path)
	if err != nil || pathForSuffixes(file) != held {
		return "", false
	}
	link = file
	if abs, err := pathInMount(path); err == nil && resolveKey(abs) != abs {
		link = abs
	}
	return link, link != held && o.repeatsEnclosingRun()
}

// repeatsEnclosingRun reports whether the command of a `lockfs run` has replaced itself with the
// same call.
func (o *options) repeatsEnclosingRun() bool {
	if o.noFork { // the enclosing run was this very process, so its arguments are gone
		isOwn := func(run string) bool { return strings.HasPrefix(run, strconv.Itoa(os.Getpid())+":") }
		return slices.ContainsFunc(strings.Fields(os.Getenv(runsVariable)), isOwn)
	}

	ancestors := findAncestors() // the reaper, the supervisor, and so on
	if len(ancestors) < 2 {
		return false
	}
	own := process.Cmdline(uint32(os.Getpid()))
	return own != "" && own == process.Cmdline(uint32(ancestors[1]))
}

// executeRerun replaces this process with the command.
func executeRerun(link string, argv []string) error {
	binary, err := findProgram(argv[0])
	if err != nil {
		return err
	}
	env := slices.DeleteFunc(os.Environ(), func(s string) bool { return strings.HasPrefix(s, "LOCKFS_PATH=") })
	return replaceProcess(binary, argv, append(env, "LOCKFS_PATH="+link))
}
