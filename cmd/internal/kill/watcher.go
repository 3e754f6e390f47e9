package kill

import (
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

const (
	// watcherThread is the name of the thread that marks a watcher.
	watcherThread = "lockfs-watcher"
	// maxWatcherThreads spares a pass the names of all threads of a large program.
	maxWatcherThreads = 128
)

// DeclareWatcher says that the calling process only watches its descendants until it exits: it does
// no work under their lock, and starts no more processes. A Tree with SparesWatchers then leaves it
// alive, so that it can report their end. Children do not inherit that.
func DeclareWatcher() {
	isNamed := make(chan struct{})
	var name func()
	name = func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // its name is that of the process
			go name()
			<-isNamed
			runtime.UnlockOSThread()
			return
		}
		text := []byte(watcherThread + "\x00")
		// else it is killed, too
		_, _, _ = unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_NAME, uintptr(unsafe.Pointer(&text[0])), 0)
		close(isNamed)
		select {}
	}
	go name()
}

// isWatcher reports whether the process has called DeclareWatcher.
func (p *Process) isWatcher() bool {
	if n := p.CountThreads(); !p.hasDeclared && n > 1 && n <= maxWatcherThreads {
		p.hasDeclared = slices.ContainsFunc(p.threadDirs(), func(thread string) bool {
			return readFile(p.dir, thread+"comm") == watcherThread+"\n"
		})
	}
	return p.hasDeclared
}
