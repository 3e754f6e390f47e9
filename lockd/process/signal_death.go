package process

import "syscall"

const (
	pfSignaled = 0x400 // PF_SIGNALED, include/linux/sched.h: killed by a signal
	sigMask    = 0x7f  // the signal's number in an exit code, wait(2)
)

// IsDyingOfSignal reports whether a thread is dying of a signal. Its FLUSH is then the kernel's close of the
// descriptors of a killed process, not a close(2) call. Both marks are needed: a thread that
// another one ends by exit_group(2) is signalled as well, but its process's exit code has no
// signal.
//
// The daemon calls Killed at every close of a descriptor that holds PW or EX. It allocates nothing,
// takes a third of a microsecond and never blocks. A dying thread gives up its memory before it
// closes its descriptors. So a thread that still has memory is recognized without reading /proc. A
// thread that does not exist or is not visible counts as not killed.
func IsDyingOfSignal(tid uint32) bool {
	if tid == 0 || hasMemory(tid) {
		return false
	}
	var st stat
	var path pathBuffer
	if st.readPath(path.format(tid, "/stat")) != nil { // with the exit code of the whole process
		return false
	}
	return st.flags&pfSignaled != 0 && st.exitCode&sigMask != 0
}

// hasMemory reports whether a thread has an address space. move_pages(2) of no pages answers this
// at a tenth of the cost of /proc: it fails with EINVAL if there is none (find_mm_struct in the
// kernel's mm/migrate.c). If the call is not permitted or does not exist, /proc/TID/statm begins
// with the size.
func hasMemory(tid uint32) bool {
	switch _, _, errno := syscall.RawSyscall6(syscall.SYS_MOVE_PAGES, uintptr(tid), 0, 0, 0, 0, 0); errno {
	case 0:
		return true
	case syscall.EINVAL:
		return false
	}
	var path pathBuffer
	var first [1]byte
	n, err := readFile(path.format(tid, "/statm"), first[:])
	return err == nil && n == 1 && first[0] != '0'
}
