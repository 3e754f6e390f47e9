package process

import (
	"bytes"
	"os"
	"runtime"
	"strconv"
	"strings"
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

// ppollCall is the number of ppoll(2), by architecture. The C library uses it for pause(3) where the
// kernel has no pause(2).
var ppollCall = map[string]int64{"amd64": 271, "arm64": 73}

// waitKindByFunction maps the name of a kernel function to what a thread that is sleeping in that
// function is waiting for. It need not be complete; see readWaitKind.
var waitKindByFunction = map[string]waitKind{
	"do_wait": waitChild, "kernel_clone": waitVfork, "_do_fork": waitVfork, "wait_for_vfork_done": waitVfork,
	"sigsuspend": waitSignal, "rt_sigsuspend": waitSignal, "pause": waitSignal,
	"pipe_read": waitPipe, "pipe_write": waitPipe, "anon_pipe_read": waitPipe, "anon_pipe_write": waitPipe,
}

// readWaitKind returns what a thread is waiting for. It first reads /proc/TID/wchan, which
// unprivileged users can read for all their own processes. The names in that file depend on how the
// kernel was built, and Linux 5.10 on x86-64 shows none. So unless the name is a known one, the
// number in /proc/TID/syscall decides. The goroutine that reads the FUSE device must not call
// readWaitKind (see the package comment).
func readWaitKind(tid uint32) waitKind {
	var path pathBuffer
	var buf [64]byte
	if n, err := readFile(path.format(tid, "/wchan"), buf[:]); err == nil {
		if kind := parseWaitChannel(string(buf[:n])); kind != 0 {
			return kind
		}
	}
	text, err := os.ReadFile("/proc/" + strconv.FormatUint(uint64(tid), 10) + "/syscall")
	if err != nil {
		return 0
	}
	return parseWaitKind(runtime.GOARCH, text)
}

// parseWaitChannel determines what a thread is waiting for from the contents of /proc/TID/wchan.
func parseWaitChannel(function string) waitKind {
	function, _, _ = strings.Cut(function, ".") // the compiler may append a suffix
	// A system call has several entry points, such as __x64_sys_pause and __ia32_sys_pause.
	if _, call, isEntryPoint := strings.Cut(function, "sys_"); isEntryPoint {
		function = call
	}
	return waitKindByFunction[function]
}

// parseWaitKind determines what a thread is waiting for from the contents of /proc/TID/syscall.
func parseWaitKind(arch string, text []byte) waitKind {
	fields := bytes.Fields(text)
	nr, _, second := parseSystemCall(fields)
	if ppoll, isKnown := ppollCall[arch]; isKnown && nr == ppoll && len(fields) > 3 {
		descriptors, timeout := second, parseHex(fields[3])
		if descriptors == 0 && timeout == 0 {
			return waitSignal
		}
	}
	return waitKindByCall[arch][nr]
}
