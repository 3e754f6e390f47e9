package process

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A process of lockfs tells the daemon which job it runs by the name of an idle thread. That needs
// no descriptor, so it works before the first request, and a new daemon finds it too.

// WatcherThread is the name of the idle thread by which a process of lockfs run says that it only
// watches its command.
const WatcherThread = "lockfs-watcher"

const (
	jobMark = "/" // precedes the job in the name of the thread, which leaves 14 bytes for it
	// maxJobThreads bounds the threads that are looked at. The marked one is among the first.
	maxJobThreads = 16
)

// DeclareJob names the job of the calling process. It must come before the first lock request.
func DeclareJob(name string) { <-StartNamedThread(jobMark + name) }

// StartNamedThread starts a thread that does nothing but show a name in /proc. The channel is closed
// when it does.
func StartNamedThread(name string) <-chan struct{} {
	isNamed := make(chan struct{})
	var start func()
	start = func() {
		runtime.LockOSThread()
		if unix.Gettid() == unix.Getpid() { // its name is that of the process
			go start()
			<-isNamed
			runtime.UnlockOSThread()
			return
		}
		text := []byte(name + "\x00")
		_, _, _ = unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_NAME, uintptr(unsafe.Pointer(&text[0])), 0) // fails only for a bad address
		close(isNamed)
		select {}
	}
	go start()
	return isNamed
}

// JobOf returns the job that the process of a thread with the name comm has declared, or "".
func JobOf(tid uint32, comm string) string {
	if !strings.HasPrefix(comm, "lockfs") && comm != "run-reaper" {
		return ""
	}
	dir, err := os.Open("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/task")
	if err != nil {
		return ""
	}
	defer dir.Close()
	threads, _ := dir.Readdirnames(maxJobThreads) // the process may end meanwhile
	for _, name := range threads {
		tid, _ := parseNumber([]byte(name))
		if job, found := strings.CutPrefix(Comm(uint32(tid)), jobMark); found {
			return job
		}
	}
	return ""
}
