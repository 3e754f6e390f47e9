package kill

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/process"
)

// maxWatcherThreads is the largest number of threads that a process can have for its call to
// DeclareWatcher to count. DeclareWatcher marks the process by starting a specially named thread.
// Finding the mark means reading the name of every thread, which would be slow for a large program.
const maxWatcherThreads = 128

// DeclareWatcher declares that from now on the calling process only monitors its descendants. The
// process must start no more children, and must do no work that relies on the lock that the
// descendants hold.
//
// If [Tree.SparesWatchers] is set, killing the tree leaves this process alive, so that it can
// report the death of its descendants. Children do not inherit the declaration.
func DeclareWatcher() { process.StartNamedThread(process.WatcherThread) }

// isWatcher reports whether the process has called DeclareWatcher.
func (p *Process) isWatcher() bool {
	if n := p.CountThreads(); !p.isKnownWatcher && n > 1 && n <= maxWatcherThreads {
		p.isKnownWatcher = slices.ContainsFunc(p.threadDirs(), func(thread string) bool {
			return readFile(p.dir, thread+"comm") == process.WatcherThread+"\n"
		})
	}
	return p.isKnownWatcher
}
