package daemon

import (
	"os"
	"sync"
)

// awaitedEnv is set in the environment of a daemon whose start another process awaits:
// mount.lockfs, or the daemon that hands over to it.
const awaitedEnv = "LOCKFS_AWAITED"

// AwaitedEnvironment returns the environment for a daemon that also prints its errors to standard
// output, where its parent reads them. While the daemon waits for its cluster, it prints lines that
// begin with WaitingPrefix.
func AwaitedEnvironment() []string { return append(os.Environ(), awaitedEnv+"=1") }

// WaitingPrefix begins a line of a daemon that another process awaits: it says what the daemon
// waits for.
const WaitingPrefix = "waiting: "

// IsAwaited reports whether this process was started with AwaitedEnvironment. It clears the mark
// from the environment.
var IsAwaited = sync.OnceValue(func() bool {
	is := os.Getenv(awaitedEnv) != ""
	os.Unsetenv(awaitedEnv)
	return is
})
