package process

import "golang.org/x/sys/unix"

const pfExiting = 0x4 // PF_EXITING, include/linux/sched.h

// IsCertainlyExiting is like [IsExiting], but slower, and false if /proc hides the thread.
func IsCertainlyExiting(tid uint32) bool {
	var st stat
	return tid != 0 && st.read(tid) == nil && st.flags&pfExiting != 0
}

// HasEnded reports whether all threads of a process have exited, and so have closed its descriptors.
// It takes about 1 µs if the main thread is running.
func HasEnded(pid uint32) bool {
	if !Exists(pid) {
		return true
	}
	var st stat
	if hasMemory(pid) || st.read(pid) != nil || st.state != 'Z' {
		return false
	}
	threads, err := ReadNumbersAt(unix.AT_FDCWD, processPath(pid, "/task"))
	return err == nil && len(threads) <= 1
}

// IsEnding reports whether every thread of a process is exiting, or has been told to.
func IsEnding(pid uint32) bool {
	threads, err := ReadNumbersAt(unix.AT_FDCWD, processPath(pid, "/task"))
	for _, tid := range threads {
		var st stat
		if st.read(tid) == nil && st.flags&(pfExiting|pfSignaled) == 0 && !st.hasPendingKill() {
			return false
		}
	}
	return err == nil
}

// HasThread reports whether a thread exists and belongs to the given process. It needs no /proc.
func HasThread(pid, tid uint32) bool { return isInGroup(pid, tid) }
