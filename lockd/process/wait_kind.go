package process

import (
	"bytes"
	"os"
	"runtime"
	"strconv"
)

// waitKind is what a sleeping thread waits for. The zero value stands for anything not listed here.
type waitKind uint8

const (
	_         waitKind = iota
	waitChild          // in wait(2), for a child to exit
	waitVfork          // in vfork(2), for a child to exec or exit
	// waitSignal means that the thread is in sigsuspend(2) or pause(2), waiting for a signal such
	// as SIGCHLD.
	waitSignal
	waitPipe // in read(2) or write(2), perhaps of a pipe
)

// waitKindByCall says what a blocked thread is waiting for, by architecture and system call number.
// clone(2) is listed as waitVfork because it blocks only when it is used as a vfork(2).
var waitKindByCall = map[string]map[int64]waitKind{
	"amd64": {
		61: waitChild, 247: waitChild, // wait4, waitid
		58: waitVfork, 56: waitVfork, 435: waitVfork, // vfork, clone, clone3
		130: waitSignal, 34: waitSignal, // rt_sigsuspend, pause
		0: waitPipe, 1: waitPipe, 19: waitPipe, 20: waitPipe, // read, write, readv, writev
	},
	"arm64": {260: waitChild, 95: waitChild, 220: waitVfork, 435: waitVfork, 133: waitSignal, 63: waitPipe, 64: waitPipe, 65: waitPipe, 66: waitPipe},
}

// waitKindByFunction maps the name of a kernel function to what a thread that is sleeping in that
// function is waiting for.
var waitKindByFunction = map[string]waitKind{
	"do_wait": waitChild, "kernel_clone": waitVfork, "_do_fork": waitVfork, "wait_for_vfork_done": waitVfork,
	"sigsuspend": waitSignal, "__do_sys_pause": waitSignal, "__x64_sys_pause": waitSignal,
	"pipe_read": waitPipe, "pipe_write": waitPipe, "anon_pipe_read": waitPipe, "anon_pipe_write": waitPipe,
}

// readWaitKind returns what a thread is waiting for. It first reads /proc/TID/wchan, which
// unprivileged users can read for all their own processes. If that file contains 0, as it does in
// Linux 5.10 on x86-64, readWaitKind falls back to /proc/TID/syscall. The goroutine that reads the
// FUSE device must not call readWaitKind (see the package comment).
func readWaitKind(tid uint32) waitKind {
	var path pathBuffer
	var buf [64]byte
	n, err := readFile(path.format(tid, "/wchan"), buf[:])
	if err != nil {
		return 0
	}
	// the compiler may append a suffix to the function's name
	function, _, _ := bytes.Cut(buf[:n], []byte("."))
	if string(function) != "0" {
		return waitKindByFunction[string(function)]
	}
	text, err := os.ReadFile("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/syscall")
	if err != nil {
		return 0
	}
	return parseWaitKind(runtime.GOARCH, text)
}

// parseWaitKind determines what a thread is waiting for from the contents of /proc/TID/syscall.
func parseWaitKind(arch string, text []byte) waitKind {
	word, _, _ := bytes.Cut(text, []byte(" "))
	n, err := strconv.ParseInt(string(word), 10, 64)
	if err != nil { // "running"
		return 0
	}
	return waitKindByCall[arch][n]
}
