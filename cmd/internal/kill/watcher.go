package kill

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/process"
)

// maxWatcherThreads is the most threads that a process can have and still be recognized as a
// watcher (see DeclareWatcher). The limit avoids reading the name of every thread of a large
// program.
const maxWatcherThreads = 128

// DeclareWatcher declares that the calling process will only monitor its descendants from now on:
// it does no work under their lock and starts no more processes. When a Tree with SparesWatchers is
// killed, this process is left alive to report the death of its descendants. Children do not
// inherit the declaration.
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
