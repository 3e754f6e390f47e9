package search

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/process"
)

// processes caches what one search has read about each process.
type processes struct {
	lineages map[uint32]*process.Lineage // nil if the process has exited or is stuck
	stuck    map[uint32]bool
}

func newProcesses() *processes {
	return &processes{lineages: map[uint32]*process.Lineage{}, stuck: map[uint32]bool{}}
}

// lineageOf returns nil if the process has exited or cannot be inspected.
func (p *processes) lineageOf(pid uint32) *process.Lineage {
	l, isKnown := p.lineages[pid]
	if isKnown || pid == 0 {
		return l
	}
	l = callUnlessStuck(p, pid, pid, func() *process.Lineage {
		found, err := process.ReadLineage(pid)
		if err != nil {
			return nil
		}
		return &found
	})
	p.lineages[pid] = l
	return l
}

// mayHaveStartedAfter and mayHaveStartedBefore are both true for a time within the clock tick in which
// the process started. Both are false for a process that cannot be inspected.
func (p *processes) mayHaveStartedAfter(pid uint32, t time.Duration) bool {
	l := p.lineageOf(pid)
	if l == nil {
		return false
	}
	_, latest := l.Started()
	return latest > t
}

func (p *processes) mayHaveStartedBefore(pid uint32, t time.Duration) bool {
	l := p.lineageOf(pid)
	if l == nil {
		return false
	}
	earliest, _ := l.Started()
	return earliest <= t
}

var shellNames = []string{"ash", "bash", "csh", "dash", "fish", "ksh", "ksh93", "mksh", "sh", "tcsh", "yash", "zsh"}

// isInteractiveShell recognizes a shell that somebody types into. It has a terminal and no -c,
// survives SIGTERM, and ignores SIGTTOU in order to control the terminal. Its jobs get the defaults
// back. A command substitution inherits the ignored SIGTTOU, but has no process group of its own.
func (p *processes) isInteractiveShell(pid uint32) bool {
	l := p.lineageOf(pid)
	if l == nil || !l.HasTerminal || !l.Ignores(unix.SIGTTOU) {
		return false
	}
	survivesTerm := l.Ignores(unix.SIGTERM) || l.Catches(unix.SIGTERM)
	name := process.Comm(pid)
	if !survivesTerm || (name != "busybox" && !slices.Contains(shellNames, name)) {
		return false
	}
	commandLine := callUnlessStuck(p, pid, pid, func() string { return process.Cmdline(pid) })
	if name == "busybox" { // its first argument is the program
		_, commandLine, _ = strings.Cut(commandLine, " ")
		name, _, _ = strings.Cut(commandLine, " ")
	}
	if !slices.Contains(shellNames, name) || hasCommandOption(commandLine) {
		return false
	}
	if group, _ := unix.Getpgid(int(pid)); group == int(pid) {
		return true
	}
	parent := p.lineageOf(l.Parent)
	return parent == nil || !parent.Ignores(unix.SIGTTOU)
}

// hasCommandOption reports whether a shell's command line has -c, as in `bash -ic CMD`.
func hasCommandOption(commandLine string) bool {
	_, arguments, _ := strings.Cut(commandLine, " ") // a login shell's name starts with a dash
	for word := range strings.FieldsSeq(arguments) {
		switch {
		case word == "--":
			return false
		case strings.HasPrefix(word, "--"):
		case strings.HasPrefix(word, "-") && strings.Contains(word, "c"):
			return true
		}
	}
	return false
}

// stuckCheckInterval is how long a call may take before the search asks what it is waiting for.
const stuckCheckInterval = 20 * time.Millisecond

// maxCallTime limits a call that waits for anything else, such as a hung disk.
const maxCallTime = 500 * time.Millisecond

// callUnlessStuck makes a call that inspects two processes, which may be the same. It returns the
// zero value if one of them is stuck. The kernel makes such a call wait for execve(2), which may in
// turn be closing a descriptor of a stopped daemon. A stuck process is still terminated as a
// descendant of its parent.
func callUnlessStuck[T any](p *processes, a, b uint32, call func() T) (result T) {
	if p.stuck[a] || p.stuck[b] {
		return result
	}
	done := make(chan T, 1)
	go func() { done <- call() }()
	for waited := time.Duration(0); waited < maxCallTime; waited += stuckCheckInterval {
		select {
		case result = <-done:
			return result
		case <-time.After(stuckCheckInterval):
		}
		for _, pid := range []uint32{a, b} {
			p.stuck[pid] = len(done) == 0 && isClosingFUSEFile(pid)
		}
		if p.stuck[a] || p.stuck[b] {
			break
		}
	}
	return result
}

// isClosingFUSEFile reports whether a process may be waiting for the reply to a FLUSH.
func isClosingFUSEFile(pid uint32) bool {
	place, _ := process.ReadFileAt(unix.AT_FDCWD, procPath(pid, "wchan")) // empty if it has exited
	return strings.Contains(string(place), "request_wait_answer") || strings.Contains(string(place), "fuse_")
}

func procPath(pid uint32, name string) string {
	return "/proc/" + strconv.FormatUint(uint64(pid), 10) + "/" + name
}
