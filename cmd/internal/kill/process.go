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

// A Process is an open directory of /proc. That is a pidfd: it never stands for another process
// with the same number.
//
// Its facts come from the file status. The file stat may wait for a process in execve(2), which
// may wait for a stopped daemon.
type Process struct {
	PID int
	dir int // hiddenDir: it cannot be opened, and the process is known by its number alone

	isKnownWatcher bool // see isWatcher
}

const hiddenDir = -1

// Open returns the process that has a number now. The caller must close it.
func Open(pid int) (*Process, error) {
	dir, err := unix.Open("/proc/"+strconv.Itoa(pid), unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("process %d: %w", pid, err)
	}
	return &Process{PID: pid, dir: dir}, nil
}

// OpenSelf is Open for the calling process.
func OpenSelf() (*Process, error) { return Open(ownPID()) }

// Close closes the directory and leaves the process alone.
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

// isRunning reports whether a thread of the process may be in the midst of fork(2).
func (p *Process) isRunning() bool {
	for _, thread := range p.threadDirs() {
		if state := readFields(p.dir, thread+"status").state(); state == 'R' || state == 'D' {
			return true
		}
	}
	return false
}

// signal sends a signal. It returns unix.ESRCH if the process has ended and was reaped.
func (p *Process) signal(sig unix.Signal) error {
	err := unix.PidfdSendSignal(p.dir, sig, nil, 0)
	if err == nil || errors.Is(err, unix.ESRCH) || !isOwnProc() {
		return err
	}
	// The process is hidden, or the filter of a container does not know the call.
	if p.dir != hiddenDir && p.CountThreads() == 0 {
		return err
	}
	return unix.Kill(p.PID, sig)
}

// status returns the file status, or "" if the process was reaped or is hidden.
func (p *Process) status() fields { return readFields(p.dir, "status") }

// exists reports whether the process has not been reaped.
func (p *Process) exists() bool {
	if p.CountThreads() > 0 {
		return true
	}
	err := p.signal(0) // /proc may hide it
	return err == nil || errors.Is(err, unix.EPERM)
}

// CountThreads returns the number of threads, or 0 if the process was reaped or is hidden. It reads
// no file.
func (p *Process) CountThreads() int {
	var st unix.Stat_t
	if unix.Fstatat(p.dir, "task", &st, 0) != nil {
		return 0
	}
	return max(int(st.Nlink)-2, 0)
}

// threadDirs returns the directories of the threads, each with a final slash.
func (p *Process) threadDirs() (dirs []string) {
	if p.CountThreads() == 1 { // the first thread counts until all have ended
		return []string{"task/" + strconv.Itoa(p.PID) + "/"}
	}
	for _, tid := range readPIDs(p.dir, "task") {
		dirs = append(dirs, "task/"+strconv.Itoa(tid)+"/")
	}
	return dirs
}

// ownPID returns the number of this process in /proc, which may be of an outer PID namespace.
var ownPID = sync.OnceValue(func() int {
	link, _ := os.Readlink("/proc/self")
	pid, _ := strconv.Atoi(link) // 0 without /proc, which Open refuses
	return pid
})

// isOwnProc reports whether /proc has the numbers that kill(2) takes.
func isOwnProc() bool { return ownPID() == os.Getpid() }

// hasChildrenFiles reports whether the kernel was built with CONFIG_PROC_CHILDREN.
var hasChildrenFiles = sync.OnceValue(func() bool {
	return unix.Access("/proc/thread-self/children", unix.F_OK) == nil
})

// fields is a text of lines "Name:\tvalue".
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

// state returns the letter of a thread's state, or 0.
func (f fields) state() byte { return (f.text("State") + "\x00")[0] }

// isDying reports whether a thread has given up its memory, or has SIGKILL pending.
func (f fields) isDying() bool {
	return f.text("VmSize") == "" || f.hasSignal("SigPnd", unix.SIGKILL)
}

// hasSignal reports whether a field with a set of signals has one of the first 32.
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

// readPIDs returns the names in a directory that are PIDs, or none if the process has exited.
func readPIDs(dir int, name string) []int {
	numbers, _ := process.ReadNumbersAt(dir, name)
	return toPIDs(numbers)
}

// toPIDs omits 0, which stands for a process in another PID namespace. To kill(2) it would mean the
// caller's own process group.
func toPIDs(numbers []uint32) (pids []int) {
	for _, n := range numbers {
		if n > 0 {
			pids = append(pids, int(n))
		}
	}
	return pids
}
