package daemon

import (
	"os"
	"sync"
)

// awaitedEnv is set in a daemon's environment if its parent is waiting for it to start. The parent
// is either mount.lockfs or, in a reload, the old daemon.
const awaitedEnv = "LOCKFS_AWAITED"

// AwaitedEnvironment returns the environment for starting a daemon that reports to its parent on
// standard output. Such a daemon also prints its errors there, and prints lines that start with
// WaitingPrefix while it waits for its cluster.
func AwaitedEnvironment() []string { return append(os.Environ(), awaitedEnv+"=1") }

// WaitingPrefix starts each line in which a starting daemon tells its parent what it is waiting
// for.
const WaitingPrefix = "waiting: "

// IsAwaited reports whether this process's parent is waiting for it to start. The parent indicates
// this with an environment variable (see [AwaitedEnvironment]). The first call removes the
// variable, so that child processes do not inherit it.
var IsAwaited = sync.OnceValue(func() bool {
	is := os.Getenv(awaitedEnv) != ""
	os.Unsetenv(awaitedEnv)
	return is
})
