package process

import (
	"os"
	"runtime"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// A lockfs process tells the daemon which job it is running by putting the job's name into the name
// of an idle thread. This method needs no descriptor, so it works before the first request, and
// also after the daemon is replaced.

// MonitorThread is the name that `lockfs run` gives to an idle thread to mark its own process as a
// mere supervisor. Such a process does no work under the lock. It can be spared when the holder's
// processes are killed, so that it can report the command's death.
const MonitorThread = "lockfs-watcher"

const (
	jobMark    = "/" // prefix of the thread name
	maxJobSize = 14  // the bytes that it leaves
	// maxJobThreads limits how many threads JobOf inspects. A process publishes the name of its job
	// as the name of a thread (see DeclareJob), and that thread is one of the first that it starts.
	maxJobThreads = 16
)

// DeclareJob publishes the job name of the calling process. It must be called before the first lock
// request.
func DeclareJob(name string) { <-StartNamedThread(jobMark + shortenJob(name)) }

// shortenJob ends a long name with an ellipsis, after a whole character.
func shortenJob(name string) string {
	const ellipsis = "…"
	if len(name) <= maxJobSize {
		return name
	}
	return strings.ToValidUTF8(name[:maxJobSize-len(ellipsis)], "") + ellipsis
}

// StartNamedThread starts an idle thread whose only purpose is to make the given name appear in
// /proc. The returned channel is closed once the name is set.
func StartNamedThread(name string) <-chan struct{} {
	isNamed := make(chan struct{})
	var start func()
	start = func() {
		runtime.LockOSThread()
		// Renaming the main thread would rename the process. Occupy it until another thread has
		// taken the name.
		if unix.Gettid() == unix.Getpid() {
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

// JobOf returns the job name that a thread's process has published with [DeclareJob], or "". comm
// is the thread's name. Only lockfs itself declares jobs, so other programs are not inspected.
func JobOf(tid uint32, comm string) string {
	if !strings.HasPrefix(comm, "lockfs") && comm != "run-reaper" {
		return ""
	}
	dir, err := os.Open("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/task")
	if err != nil {
		return ""
	}
	defer dir.Close()
	threads, _ := dir.Readdirnames(maxJobThreads) // the process may exit meanwhile
	for _, name := range threads {
		tid, _ := parseNumber([]byte(name))
		if job, found := strings.CutPrefix(Comm(uint32(tid)), jobMark); found {
			return job
		}
	}
	return ""
}
