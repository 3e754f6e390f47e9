// This file answers one question: can a process still write?
//
// A killed process counts as dead only when it has had a processor and has begun to exit. On two
// cores at a load of 60, 240 of 400 holders had stopped writing but did not count as dead at their
// deadline. At a load of 30 all did.

package kill

import (
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A liveness says what a thread or a process can still do. A process has that of its liveliest
// thread.
type liveness int

const (
	dead liveness = iota
	// exiting begins no write, but its exit may yet close a file and thereby send what was written.
	// It is waited for, and is no survivor.
	exiting
	alive
)

// A thread is what /proc tells of one. The functions cost more, and are called only if needed.
type thread struct {
	state     byte // its letter; 0: the thread cannot be seen
	hasMemory bool
	isKilled  bool // SIGKILL is pending

	sleepFunction  func() string // the function of the kernel in which it sleeps; "": not known
	isFrozen       func() bool   // by a freezer of cgroup version 1
	mayAwaitOthers func() bool   // it may be waiting for a FUSE mount that is not of lockfs
}

// classify is the rule. A thread is alive unless a line proves something else.
func (t thread) classify() liveness {
	switch {
	case t.state == 'Z' || t.state == 'X':
		return dead
	case t.state == 0, t.hasMemory && !t.isKilled:
		return alive
	case t.state == 'R' && !t.hasMemory: // freeing 100 GiB takes seconds
		return exiting
	case t.state != 'S' && t.state != 'D':
		return alive // it may be in the midst of write(2)
	}
	place := t.sleepFunction()
	sleepsIn := func(functions ...string) bool {
		return slices.ContainsFunc(functions, func(f string) bool { return strings.Contains(place, f) })
	}
	switch {
	case sleepsIn("request_wait_answer", "fuse_") && !t.mayAwaitOthers(): // our daemon is stopped
		return dead
	case !t.hasMemory && sleepsIn("zap_pid_ns_processes", "do_wait"): // PID 1 of a container
		return dead
	case t.isFrozen(): // it dies when it is thawed
		return dead
	}
	return alive
}

// IsDead reports whether the process can write nothing more.
func (p *Process) IsDead() bool { return p.liveness() == dead }

// IsDying reports whether the process has ended, has begun its exit, or has got SIGKILL. Its
// threads may still run.
func (p *Process) IsDying() bool {
	if status := p.status(); status != "" {
		return status.isDying()
	}
	return p.hasExited()
}

func (p *Process) liveness() (l liveness) {
	if !p.IsDying() { // spares the list of the threads
		return alive
	}
	seen := 0
	for _, dir := range p.threadDirs() {
		t := p.readThread(dir)
		if t.state == 0 && unix.Faccessat(p.dir, dir, unix.F_OK, 0) == unix.ENOENT {
			continue // it has ended since, unless the process is hidden
		}
		seen, l = seen+1, max(l, t.classify())
	}
	if seen == 0 && !p.hasExited() {
		return alive
	}
	return l
}

// hasExited reports whether all threads of the process have exited. It needs no file of /proc.
func (p *Process) hasExited() bool {
	if !p.exists() {
		return true
	}
	if !isOwnProc() {
		return false
	}
	pidfd, err := unix.PidfdOpen(p.PID, 0)
	if err != nil {
		return err == unix.ESRCH
	}
	defer unix.Close(pidfd)
	n, _ := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, 0)
	return n > 0
}

func (p *Process) readThread(dir string) thread {
	status := readFields(p.dir, dir+"status")
	return thread{
		state: status.state(), hasMemory: status.text("VmSize") != "", isKilled: status.hasSignal("SigPnd", unix.SIGKILL),
		sleepFunction: func() string {
			if place := readFile(p.dir, dir+"wchan"); place != "0" && place != "" {
				return place
			}
			return readFile(p.dir, dir+"stack") // Linux 5.10 on x86-64 tells only root
		},
		isFrozen:       func() bool { return isFrozen(readFile(p.dir, dir+"cgroup")) },
		mayAwaitOthers: func() bool { return isOtherFUSEBusy(readFile(p.dir, dir+"mountinfo")) },
	}
}

// isOtherFUSEBusy reports whether a FUSE mount that is not of lockfs may have a request under way.
// The kernel does not tell for which mount a thread waits. The text is the thread's mountinfo.
func isOtherFUSEBusy(text string) bool {
	return text == "" || slices.ContainsFunc(mountinfo.Parse(text), func(m mountinfo.Mount) bool {
		kind, _, _ := strings.Cut(m.Type, ".")
		isFUSE := kind == "fuse" || kind == "fuseblk" || kind == "virtiofs"
		return isFUSE && m.Type != mountinfo.LockfsType && !fusectl.IsIdle(unix.Major(m.Dev)<<20|unix.Minor(m.Dev))
	})
}

// isFrozen reports whether the text of a thread's file cgroup names a freezer of version 1 that has
// frozen all its threads. SIGKILL ends a thread that version 2 has frozen.
func isFrozen(cgroups string) bool {
	_, rest, found := strings.Cut(cgroups, ":freezer:")
	if !found {
		return false
	}
	path, _, _ := strings.Cut(rest, "\n")
	mounts, _ := mountinfo.Read() // then it is not known to be frozen
	return slices.ContainsFunc(mounts, func(m mountinfo.Mount) bool {
		below, isBelow := strings.CutPrefix(path, m.Root)
		return m.Type == "cgroup" && isBelow && readFile(unix.AT_FDCWD, m.Point+"/"+below+"/freezer.state") == "FROZEN\n"
	})
}
