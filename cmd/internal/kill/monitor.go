package kill

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/process"
)

// maxMonitorThreads limits the cost of checking whether a process has called DeclareMonitor. The
// check reads the name of every thread. A process with more threads than this is assumed not to
// have made the call.
const maxMonitorThreads = 128

// DeclareMonitor declares that from now on the calling process only monitors its descendants. The
// process must start no more children, and must do no work that needs the protection of a lock.
//
// If [Tree.SparesMonitors] is set, killing the tree leaves this process alive, so that it can
// report the death of its descendants. Children do not inherit the declaration.
func DeclareMonitor() { process.StartNamedThread(process.MonitorThread) }

// IsMonitor reports whether the process with the given PID has called DeclareMonitor.
func IsMonitor(pid int) bool {
	p, err := Open(pid)
	if err != nil {
		return false
	}
	defer p.Close()
	return p.isMonitor()
}

// isMonitor reports whether the process has called DeclareMonitor.
func (p *Process) isMonitor() bool {
	if n := p.CountThreads(); !p.isKnownMonitor && n > 1 && n <= maxMonitorThreads {
		p.isKnownMonitor = slices.ContainsFunc(p.threadDirs(), func(thread string) bool {
			return readFile(p.dir, thread+"comm") == process.MonitorThread+"\n"
		})
	}
	return p.isKnownMonitor
}
