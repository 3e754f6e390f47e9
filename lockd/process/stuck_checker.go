package process

import (
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A lock is stuck if nothing that could release it can go on:
//
//   - A lock can be released if a thread of a process that has its descriptor can go on.
//   - A thread can go on unless it waits for the daemon, for a child or for a pipe. It also can if
//     its process has a timer.
//   - A wait for the daemon ends if all locks in its way can be released.
//   - A wait for children ends if one of them can go on, and one for a pipe if a process at its
//     other end can.
//
// A process that cannot be examined can go on, so that no request is refused on a guess. So can a
// thread in poll(2) or on a futex. A deadlock is therefore missed if an ancestor has the lock and
// waits for its child in that way, as make -j and Python's capture_output do.

// A Rule says how sure a Look must be.
type StuckRule uint8

const (
	// Certain is the rule above. The process that has opened a descriptor can also go on if it has
	// a handler for SIGUSR1 or SIGUSR2.
	Certain StuckRule = iota
	// Likely ignores that handler, and takes a wait for a signal for one for children, as in dash.
	Likely
	// OpenerOnly is Likely without timers and heirs. A parent is stuck if any of its children is.
	OpenerOnly
)

// Waits answers questions about threads from what the daemon knows.
type Waits interface {
	WaitOf(tid uint32) Wait
	// ActsAlone reports whether a thread has declared that it acts alone for its process: while it
	// waits, no other thread of the process releases anything.
	IsSoleReleaser(tid uint32) bool
}

// A Wait is the request to the daemon in which a thread waits. The zero value is none, or one that
// ends by itself.
type Wait struct {
	IsStuck  bool         // for the question at hand
	Blockers []Descriptor // otherwise it is stuck if one of these is
}

// A Question asks whether some descriptors are all stuck.
type StuckQuery struct {
	Descriptors []Descriptor
	Waits       Waits
	Rule        StuckRule
	Since       time.Time // a list of the machine's descriptors from before is not used
}

// A Machine keeps the descriptors of all processes between looks, since reading them takes
// milliseconds. The zero value is ready. One goroutine at a time may use it.
type StuckChecker struct{ scan *descriptorScan }

// IsStuck answers a question. The files of /proc show different moments, so the answer is sure only if
// a second look, with Since after the first, gives the same value of sleeps: then none of the
// threads has run in between. The goroutine that reads the FUSE device must not call Look (see the
// package comment).
func (m *StuckChecker) IsStuck(q StuckQuery) (isStuck bool, sleeps uint64) {
	for s := (stuckCheck{StuckQuery: q, machine: m, releasable: map[any]bool{}}); ; {
		s.seen, s.sleeps = map[any]bool{}, 0
		known := len(s.releasable)
		// the openers first, which needs no list of descriptors
		if !all(q.Descriptors, s.isOpenerStuck) || !all(q.Descriptors, s.isLockStuck) {
			return false, 0
		}
		if len(s.releasable) > known || (s.usesScan && m.scan.readMore()) {
			continue // an assumption was wrong, or there are more processes to consider
		}
		if s.usesPipes && q.Rule == Certain && len(m.scan.unread) > 0 {
			return false, 0 // one of them may have the other end of the pipe
		}
		return true, s.sleeps
	}
}

// A look assumes that all is stuck until it finds the opposite. Its keys are PIDs and Descriptors.
type stuckCheck struct {
	StuckQuery
	machine          *StuckChecker
	seen, releasable map[any]bool
	sleeps           uint64 // a hash of how often each thread has gone to sleep

	usesScan, usesPipes bool // the answer depends on the descriptors of other processes; on their pipes
}

func all[T any](list []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(list, func(x T) bool { return !holds(x) })
}

func (s *stuckCheck) evaluateOnce(key any, isStuck func() bool) bool {
	if !s.releasable[key] && !s.seen[key] {
		s.seen[key] = true
		if !isStuck() {
			s.releasable[key] = true
		}
	}
	return !s.releasable[key]
}

func (s *stuckCheck) descriptors() *descriptorScan {
	s.usesScan = true
	if m := s.machine; m.scan == nil || m.scan.startedAt.Before(s.Since) {
		m.scan = scanDescriptors()
	}
	return s.machine.scan
}

func (s *stuckCheck) isOpenerStuck(d Descriptor) bool {
	opener := d.holderProcess()
	return opener != 0 && s.isProcessStuck(opener) && (s.Rule != Certain || !expectsUserSignal(opener))
}

func (s *stuckCheck) isLockStuck(d Descriptor) bool {
	return s.evaluateOnce(d, func() bool {
		if !s.isOpenerStuck(d) {
			return false
		} else if s.Rule == OpenerOnly || d.File == (File{}) { // a byte range belongs to one process
			return true
		}
		heirs, isKnown := s.descriptors().heirsOf(d)
		return isKnown && all(heirs, s.isProcessStuck)
	})
}

func (s *stuckCheck) isProcessStuck(pid uint32) bool {
	return s.evaluateOnce(pid, func() bool {
		tids, err := ReadNumbersAt(unix.AT_FDCWD, processPath(pid, "/task"))
		if slices.ContainsFunc(tids, s.Waits.IsSoleReleaser) {
			tids = slices.DeleteFunc(tids, func(tid uint32) bool { return !s.Waits.IsSoleReleaser(tid) })
		}
		return err == nil && len(tids) > 0 && all(tids, func(tid uint32) bool { return s.isThreadStuck(pid, tid) }) &&
			(s.Rule == OpenerOnly || !hasTimer(pid))
	})
}

func (s *stuckCheck) isThreadStuck(pid, tid uint32) bool {
	if w := s.Waits.WaitOf(tid); w.IsStuck || len(w.Blockers) > 0 {
		s.sleeps += uint64(tid)
		return w.IsStuck || slices.ContainsFunc(w.Blockers, s.isLockStuck)
	}
	var st stat
	if st.read(tid) != nil || st.state == 'Z' || st.state == 'X' {
		return st.state != 0 // a thread that has ended does nothing
	}
	// A shell that was seen in wait(2) may have reaped its command when its children are listed.
	before, kind := countSleeps(tid), readWaitKind(tid)
	s.sleeps += uint64(tid) * (uint64(before) + 2)
	return s.isWaitStuck(pid, tid, kind) && readWaitKind(tid) == kind && countSleeps(tid) == before
}

func countSleeps(tid uint32) uint32 {
	n, _ := readStatusField(tid, "voluntary_ctxt_switches:") // a thread that has ended is in no wait
	return n
}

func (s *stuckCheck) isWaitStuck(pid, tid uint32, kind waitKind) bool {
	var awaited []uint32
	switch {
	case kind == waitChild, kind == waitSignal && s.Rule != Certain:
		awaited = awaitedChildren(pid, tid)
	case kind == waitVfork:
		awaited = slices.DeleteFunc(childrenOf(pid), func(child uint32) bool { return !sameMemory(pid, child) })
	case kind == waitPipe:
		if pipe, isRead := awaitedPipe(tid); pipe != (File{}) {
			awaited, s.usesPipes = s.descriptors().pipeEnds(pipe, isRead), true
		}
	}
	// A process that exits while it is examined looks stuck, but is about to wake this thread.
	isStuck := func(other uint32) bool { return !hasExited(other) && s.isProcessStuck(other) && !hasExited(other) }
	if s.Rule == OpenerOnly {
		return slices.ContainsFunc(awaited, isStuck)
	}
	slices.Reverse(awaited) // a shell's foreground process is its youngest child
	return len(awaited) > 0 && all(awaited, isStuck)
}

func processPath(pid uint32, file string) string {
	return "/proc/" + strconv.FormatUint(uint64(pid), 10) + file
}

func hasSignal(set uint64, sig unix.Signal) bool { return set&(1<<(sig-1)) != 0 }

// catchesAll reports whether the handlers of a process tell nothing. Go has one for every signal,
// and so has bash at a terminal or with a trap on EXIT.
func (st *stat) catchesAll() bool { return hasSignal(st.caught, unix.SIGVTALRM) }

// hasTimer reports whether a process may have a timer. /proc does not show that of alarm(2), so a
// handler for its signal counts.
func hasTimer(pid uint32) bool {
	var st stat
	var path pathBuffer
	n, _ := readFile(path.format(pid, "/timers"), make([]byte, 1)) // the kernel may lack the file
	return n > 0 || st.read(pid) != nil || hasSignal(st.caught, unix.SIGALRM) && !st.catchesAll()
}

// expectsUserSignal reports whether a process may act on a signal of another one. bash runs its
// traps only while it waits for jobs in the background, which ignore SIGINT.
func expectsUserSignal(pid uint32) bool {
	var st stat
	isInBackground := func(child uint32) bool {
		var c stat
		return c.read(child) == nil && hasSignal(c.ignored&^st.ignored, unix.SIGINT)
	}
	return st.read(pid) != nil || (hasSignal(st.caught, unix.SIGUSR1) || hasSignal(st.caught, unix.SIGUSR2)) &&
		(!st.catchesAll() || readWaitKind(pid) == waitChild && slices.ContainsFunc(childrenOf(pid), isInBackground))
}

// maxAncestors is the number of generations that Ancestors examines.
const maxAncestors = 64

// Ancestors returns the parent of a thread's process, the parent of that, and so on.
func Ancestors(tid uint32) (pids []uint32) {
	for pid := Parent(tid); pid != 0 && len(pids) < maxAncestors; pid = Parent(pid) {
		pids = append(pids, pid)
	}
	return pids
}

// awaitedChildren returns the children whose end a thread waits for.
func awaitedChildren(pid, tid uint32) []uint32 {
	switch nr, first, second := readSystemCall(tid); {
	case nr == unix.SYS_WAIT4 && int32(first) > 0:
		return []uint32{uint32(first)}
	case nr == unix.SYS_WAITID && first == unix.P_PID:
		return []uint32{uint32(second)}
	}
	return childrenOf(pid)
}

// awaitedPipe returns the pipe that a thread reads or writes, or zero. A FIFO does not count, since
// any process may open it.
func awaitedPipe(tid uint32) (pipe File, isRead bool) {
	nr, fd, _ := readSystemCall(tid)
	path, target := processPath(tid, "/fd/"+strconv.FormatUint(fd, 10)), make([]byte, len("pipe:"))
	var st unix.Stat_t
	if _, err := unix.Readlink(path, target); err != nil || string(target) != "pipe:" || unix.Stat(path, &st) != nil {
		return File{}, false
	}
	if isRead = nr == unix.SYS_READ || nr == unix.SYS_READV; isRead || nr == unix.SYS_WRITE || nr == unix.SYS_WRITEV {
		pipe = File{Dev: st.Dev, Ino: st.Ino}
	}
	return pipe, isRead
}

// childrenOf returns the children of all threads of a process.
func childrenOf(pid uint32) (children []uint32) {
	tids, _ := ReadNumbersAt(unix.AT_FDCWD, processPath(pid, "/task")) // none if it has ended
	for _, tid := range tids {
		text, _ := ReadFileAt(unix.AT_FDCWD, threadPath(pid, tid, "/children")) // as above
		children = append(children, ParseNumbers(text)...)
	}
	return children
}
