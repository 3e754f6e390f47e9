package kill

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/process"
)

// maxWatcherThreads spares a pass the names of all threads of a large program.
const maxWatcherThreads = 128

// DeclareWatcher says that the calling process only watches its descendants until it exits: it does
// no work under their lock, and starts no more processes. A Tree with SparesWatchers then leaves it
// alive, so that it can report their end. Children do not inherit that.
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
