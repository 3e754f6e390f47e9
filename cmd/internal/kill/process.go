package kill

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/process"
)

// A Process is a handle to a process, in the form of its open /proc directory. The descriptor acts
// as a pidfd: it never refers to a later process with the same PID.
//
// Its methods read /proc/PID/status and never /proc/PID/stat. Reading stat can block on a process
// in execve(2), which in turn may be waiting for a stopped daemon.
type Process struct {
	PID int
	dir int // hiddenDir if the directory could not be opened, so that only the PID is known

	isKnownMonitor bool // see isMonitor
}

const hiddenDir = -1

// Open returns a handle to the process that currently has the PID. The caller must close it.
func Open(pid int) (*Process, error) {
	dir, err := unix.Open("/proc/"+strconv.Itoa(pid), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("process %d: %w", pid, err)
	}
	return &Process{PID: pid, dir: dir}, nil
}

// OpenSelf returns a handle to the calling process.
func OpenSelf() (*Process, error) { return Open(ownPID()) }

// Close releases the handle. It does not affect the process.
func (p *Process) Close() { unix.Close(p.dir) }

// Children returns the PIDs of the children of all threads of the process.
func (p *Process) Children() (pids []int) {
	if !hasChildrenFiles() {
		for _, pid := range readPIDs(unix.AT_FDCWD, "/proc") {
			if readFields(unix.AT_FDCWD, "/proc/"+strconv.Itoa(pid)+"/status").number("PPid") == p.PID {
				pids = append(pids, pid)
			}
		}
		return pids
	}
	for _, thread := range p.threadDirs() {
		text, _ := process.ReadFileAt(p.dir, thread+"children") // the thread may have exited
		pids = append(pids, toPIDs(process.ParseNumbers(text))...)
	}
	return pids
}

// isRunning reports whether any thread of the process is running or in uninterruptible sleep, and
// so may be in the middle of fork(2).
func (p *Process) isRunning() bool {
	for _, thread := range p.threadDirs() {
		if state := readFields(p.dir, thread+"status").state(); state == 'R' || state == 'D' {
			return true
		}
	}
	return false
}

// signal sends a signal to the process. It returns unix.ESRCH if the process has been reaped.
func (p *Process) signal(sig unix.Signal) error {
	err := unix.PidfdSendSignal(p.dir, sig, nil, 0)
	if err == nil || errors.Is(err, unix.ESRCH) || !isOwnProc() {
		return err
	}
	// Fall back to kill(2): the process is hidden, or a container's seccomp filter blocks the
	// system call.
	if p.dir != hiddenDir && p.CountThreads() == 0 {
		return err
	}
	return unix.Kill(p.PID, sig)
}

// status returns the contents of /proc/PID/status, or "" if the process was reaped or is hidden.
func (p *Process) status() fields { return readFields(p.dir, "status") }

// exists reports whether the process still exists. A zombie exists until it is reaped.
func (p *Process) exists() bool {
	if p.CountThreads() > 0 {
		return true
	}
	err := p.signal(0) // /proc may hide it
	return err == nil || errors.Is(err, unix.EPERM)
}

// CountThreads returns the number of threads. It returns 0 if the process was reaped, or if /proc
// hides it (the hidepid option). It costs only one stat call.
func (p *Process) CountThreads() int {
	var st unix.Stat_t
	if unix.Fstatat(p.dir, "task", &st, 0) != nil {
		return 0
	}
	return max(int(st.Nlink)-2, 0)
}

// threadDirs returns "task/TID/" for each thread of the process.
func (p *Process) threadDirs() (dirs []string) {
	if p.CountThreads() == 1 { // the main thread is counted until all threads have exited
		return []string{"task/" + strconv.Itoa(p.PID) + "/"}
	}
	for _, tid := range readPIDs(p.dir, "task") {
		dirs = append(dirs, "task/"+strconv.Itoa(tid)+"/")
	}
	return dirs
}

// ownPID returns this process's PID as shown in /proc. It can differ from os.Getpid, because /proc
// may have been mounted in an outer PID namespace.
var ownPID = sync.OnceValue(func() int {
	link, _ := os.Readlink("/proc/self")
	pid, _ := strconv.Atoi(link) // 0 if there is no /proc, which makes Open fail
	return pid
})

// isOwnProc reports whether /proc belongs to our PID namespace, so that its PIDs can be passed to
// kill(2).
func isOwnProc() bool { return ownPID() == os.Getpid() }

// hasChildrenFiles reports whether the kernel was built with CONFIG_PROC_CHILDREN.
var hasChildrenFiles = sync.OnceValue(func() bool {
	return unix.Access("/proc/thread-self/children", unix.F_OK) == nil
})

// fields is the text of a /proc file that consists of "Name:\tvalue" lines.
type fields string

func readFields(dir int, name string) fields { return fields(readFile(dir, name)) }

// text returns the value of a field, or "".
func (f fields) text(name string) string {
	line, _ := process.FindField([]byte(f), name+":")
	return strings.TrimSpace(string(line))
}

// number returns the value of a field, or 0.
func (f fields) number(name string) int {
	n, _ := strconv.Atoi(f.text(name))
	return n
}

// state returns a thread's state letter, such as 'R'. It returns 0 if f has no State field.
func (f fields) state() byte { return (f.text("State") + "\x00")[0] }

// isDying reports whether a thread has released its memory or has SIGKILL pending.
func (f fields) isDying() bool {
	return f.text("VmSize") == "" || f.hasSignal("SigPnd", unix.SIGKILL)
}

// hasSignal reports whether the signal mask in the named field contains sig, which must be at most
// 32.
func (f fields) hasSignal(name string, sig unix.Signal) bool {
	set := f.text(name)
	low, _ := strconv.ParseUint(set[max(0, len(set)-8):], 16, 32)
	return low&(1<<(sig-1)) != 0
}

// readFile returns the contents of a file, or "" if it cannot be read.
func readFile(dir int, name string) string {
	text, _ := process.ReadFileAt(dir, name)
	return string(text)
}

// readPIDs returns the numeric entries of a /proc directory as PIDs. The list is empty if the
// process has exited.
func readPIDs(dir int, name string) []int {
	numbers, _ := process.ReadNumbersAt(dir, name)
	return toPIDs(numbers)
}

// toPIDs converts numbers to PIDs, omitting 0. A cgroup lists a process in another PID namespace as
// 0, but kill(2) would take 0 to mean the caller's own process group.
func toPIDs(numbers []uint32) (pids []int) {
	for _, n := range numbers {
		if n > 0 {
			pids = append(pids, int(n))
		}
	}
	return pids
}
