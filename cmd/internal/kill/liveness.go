// This file answers one question: can a process still write?
//
// A killed process counts as dead only once it has been scheduled and has started to exit, so heavy
// load delays the verdict. On two cores at a load average of 60, 240 of 400 holders had stopped
// writing but did not yet count as dead at their deadline. At a load of 30, all did.

package kill

import (
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// A liveness describes how far a thread or process is from being dead, and so whether it could
// still write to files. The values are ordered from dead to alive. A process has the highest value
// of any of its threads.
type liveness int

const (
	dead liveness = iota
	// An exiting thread starts no new writes, but may still close a file and so flush earlier ones.
	// Await waits for it, but does not report it as a survivor.
	exiting
	alive
)

// A thread holds what /proc reports about one thread. Information that is expensive to read is
// provided as functions, which are called only when needed.
type thread struct {
	state     byte // the state letter; 0 if the thread is not visible
	hasMemory bool
	isKilled  bool // SIGKILL is pending

	sleepFunction  func() string // the kernel function that it sleeps in; "" if unknown
	isFrozen       func() bool   // frozen by the cgroup v1 freezer
	mayAwaitOthers func() bool   // it may be waiting for a FUSE mount other than lockfs
}

// classify determines a thread's liveness. A thread counts as alive unless there is proof that it
// is not.
func (t thread) classify() liveness {
	switch {
	case t.state == 'Z' || t.state == 'X':
		return dead
	case t.state == 0, t.hasMemory && !t.isKilled:
		return alive
	case t.state == 'R' && !t.hasMemory: // freeing 100 GiB takes seconds
		return exiting
	case t.state != 'S' && t.state != 'D':
		return alive // it may be in the middle of write(2)
	}

	place := t.sleepFunction()
	sleepsIn := func(functions ...string) bool {
		return slices.ContainsFunc(functions, func(f string) bool { return strings.Contains(place, f) })
	}
	switch {
	case sleepsIn("request_wait_answer", "fuse_") && !t.mayAwaitOthers(): // blocked on a lockfs daemon
		return dead
	case !t.hasMemory && sleepsIn("zap_pid_ns_processes", "do_wait"): // PID 1 of a container
		return dead
	case t.isFrozen(): // it dies when it is thawed
		return dead
	}
	return alive
}

// IsDead reports whether the process is certain never to write again, even if it has not exited
// yet.
func (p *Process) IsDead() bool { return p.liveness() == dead }

// IsDying reports whether the process has exited, is exiting, or has SIGKILL pending. Its threads
// may still be running.
func (p *Process) IsDying() bool {
	if status := p.status(); status != "" {
		return status.isDying()
	}
	return p.hasExited()
}

func (p *Process) liveness() (l liveness) {
	if !p.IsDying() { // avoids listing the threads
		return alive
	}

	seen := 0
	for _, dir := range p.threadDirs() {
		t := p.readThread(dir)
		if t.state == 0 && unix.Faccessat(p.dir, dir, unix.F_OK, 0) == unix.ENOENT {
			continue // the thread has exited, or the process is hidden (checked below)
		}
		seen, l = seen+1, max(l, t.classify())
	}
	if seen == 0 && !p.hasExited() {
		return alive
	}
	return l
}

// hasExited reports whether all threads of the process have exited. It works even if /proc hides
// the process.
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
			return readFile(p.dir, dir+"stack") // for Linux 5.10 on x86-64; only root can read it
		},
		isFrozen:       func() bool { return isFrozen(readFile(p.dir, dir+"cgroup")) },
		mayAwaitOthers: func() bool { return isOtherFUSEBusy(readFile(p.dir, dir+"mountinfo")) },
	}
}

// isOtherFUSEBusy reports whether any FUSE mount other than lockfs may have a request in flight.
// Its argument is the contents of a thread's mountinfo file. It checks all FUSE mounts listed
// there, because the kernel does not reveal which one a thread is waiting for.
func isOtherFUSEBusy(text string) bool {
	return text == "" || slices.ContainsFunc(mountinfo.Parse(text), func(m mountinfo.Mount) bool {
		kind, _, _ := strings.Cut(m.Type, ".")
		isFUSE := kind == "fuse" || kind == "fuseblk" || kind == "virtiofs"
		return isFUSE && m.Type != mountinfo.LockfsType && !fusectl.IsIdle(unix.Major(m.Dev)<<20|unix.Minor(m.Dev))
	})
}

// isFrozen reports whether the cgroup v1 freezer has fully frozen a thread's cgroup, given the text
// of the thread's /proc cgroup file. Such a thread does not die of SIGKILL until it is thawed. The
// v2 freezer needs no check, because it does not delay SIGKILL.
func isFrozen(cgroups string) bool {
	_, rest, found := strings.Cut(cgroups, ":freezer:")
	if !found {
		return false
	}
	path, _, _ := strings.Cut(rest, "\n")
	mounts, _ := mountinfo.Read() // on error, assume that it is not frozen
	return slices.ContainsFunc(mounts, func(m mountinfo.Mount) bool {
		below, isBelow := strings.CutPrefix(path, m.Root)
		return m.Type == "cgroup" && isBelow && readFile(unix.AT_FDCWD, m.Point+"/"+below+"/freezer.state") == "FROZEN\n"
	})
}
