package kill

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/process"
)

// maxWatcherThreads limits the cost of checking whether a process has called DeclareWatcher. The
// check reads the name of every thread. A process with more threads than this is assumed not to
// have made the call.
const maxWatcherThreads = 128

// DeclareWatcher declares that from now on the calling process only monitors its descendants. The
// process must start no more children, and must do no work that needs the protection of a lock.
//
// If [Tree.SparesWatchers] is set, killing the tree leaves this process alive, so that it can
// report the death of its descendants. Children do not inherit the declaration.
func DeclareWatcher() { process.StartNamedThread(process.WatcherThread) }

// IsWatcher reports whether the process with the given PID has called DeclareWatcher.
func IsWatcher(pid int) bool {
	p, err := Open(pid)
	if err != nil {
		return false
	}
	defer p.Close()
	return p.isWatcher()
}

// isWatcher reports whether the process has called DeclareWatcher.
func (p *Process) isWatcher() bool {
	if n := p.CountThreads(); !p.isKnownWatcher && n > 1 && n <= maxWatcherThreads {
		p.isKnownWatcher = slices.ContainsFunc(p.threadDirs(), func(thread string) bool {
			return readFile(p.dir, thread+"comm") == process.WatcherThread+"\n"
		})
	}
	return p.isKnownWatcher
}
