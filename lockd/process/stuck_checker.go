package process

import (
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

// A lock is stuck if nothing that could release it can make progress:
//
//   - A lock can be released if any thread of a process that has its descriptor can make progress.
//   - A thread can make progress unless it is waiting for the daemon, a child or a pipe. Even then,
//     it can make progress if its process has a timer.
//   - A wait for the daemon finishes if all the locks that block it can be released.
//   - A wait for children finishes if one of them can make progress, and a wait on a pipe finishes
//     if a process at the other end can.
//
// A process that cannot be inspected is assumed to make progress, so that no request is refused on
// a guess. The same goes for a thread in poll(2) or on a futex. A deadlock is therefore missed if
// an ancestor holds the lock and waits for its child in that way, as make -j and Python's
// capture_output do.

// A StuckRule says how much evidence IsStuck needs to conclude that no process can release a lock.
type StuckRule uint8

const (
	// Certain is the strictest rule. Every thread that could release the lock must be waiting
	// indefinitely for the daemon, a child or a pipe; see the top of this file. In addition, the
	// lock's opener must not be expecting SIGUSR1 or SIGUSR2 (see expectsUserSignal), because
	// another program could use those signals to request a release.
	Certain StuckRule = iota
	// Likely is a weaker rule than Certain. It assumes that no SIGUSR1 or SIGUSR2 will arrive to
	// wake the holder. It also treats a thread that waits for a signal as waiting for its children,
	// because that is how dash waits for them.
	Likely
	// OpenerOnly is the weakest rule. It is like Likely, but checks only the lock's opener and
	// ignores any heirs. It also assumes that no timer, such as alarm(2), will wake a process. A
	// parent that waits for its children counts as blocked as soon as one of them is blocked.
	OpenerOnly
)

// Waits tells the StuckChecker what the daemon knows about threads.
type Waits interface {
	WaitOf(tid uint32) Wait
	// IsSoleReleaser reports whether a thread has declared that, while it waits, no other thread of
	// its process will release a lock.
	IsSoleReleaser(tid uint32) bool
}

// A Wait describes the lock request in which a thread is blocked. The zero value means that the
// thread is not blocked in a request, or that the request will finish on its own.
type Wait struct {
	IsStuck  bool         // the query assumes that this request is stuck
	Blockers []Descriptor // otherwise, the request is stuck if any of these locks is
}

// A StuckQuery asks whether the locks of the given descriptors are all stuck. A lock is stuck if no
// process that could release it can make progress.
type StuckQuery struct {
	Descriptors []Descriptor
	Waits       Waits
	Rule        StuckRule
	Since       time.Time // a cached descriptor scan that is older than this is not used
}

// A StuckChecker helps to confirm deadlocks, by checking whether any process could still release a
// lock. Finding the processes that share a lock means reading everyone's descriptors. That takes
// milliseconds, so they are cached between queries.
//
// The zero value is ready to use. A StuckChecker is not safe for concurrent use.
type StuckChecker struct{ scan *descriptorScan }

// IsStuck reports whether every lock in q is stuck. A lock is stuck if no process that could
// release it can make progress. The second result is a checksum that changes when any of the
// inspected threads runs.
//
// The /proc files are not read atomically, so the result is reliable only if a second call returns
// the same checksum. For the second call, set q.Since to the current time, so that no cached
// descriptors are used.
//
// The goroutine that reads the FUSE device must not call IsStuck (see the package comment).
func (m *StuckChecker) IsStuck(q StuckQuery) (isStuck bool, sleeps uint64) {
	for s := (stuckCheck{StuckQuery: q, machine: m, releasable: map[any]bool{}}); ; {
		s.seen, s.sleeps = map[any]bool{}, 0
		known := len(s.releasable)

		// Check the openers first, because that needs no descriptor scan.
		if !all(q.Descriptors, s.isOpenerStuck) || !all(q.Descriptors, s.isLockStuck) {
			return false, 0
		}
		if len(s.releasable) > known || (s.usesScan && m.scan.readMore()) {
			continue // an assumption was wrong, or there are more processes to consider
		}
		if s.usesPipes && q.Rule == Certain && len(m.scan.unread) > 0 {
			return false, 0 // a skipped process may have the other end of the pipe
		}
		return true, s.sleeps
	}
}

// stuckCheck is the state of one IsStuck call. Processes can wait for each other in a cycle, so a
// plain recursive check would never finish. Instead, every process and lock is assumed to be stuck
// until it is shown not to be, and is then added to the releasable map. That map and the seen map
// are keyed by PIDs and Descriptors.
type stuckCheck struct {
	StuckQuery
	machine          *StuckChecker
	seen, releasable map[any]bool
	sleeps           uint64 // a hash of how often each thread has gone to sleep

	// usesScan is set once the check has used the scan of all processes' descriptors. usesPipes is
	// set once it has searched that scan for the other end of a pipe.
	usesScan, usesPipes bool
}

func all[T any](list []T, holds func(T) bool) bool {
	return !slices.ContainsFunc(list, func(x T) bool { return !holds(x) })
}

// evaluateOnce memoizes the isStuck callback for a process or a lock. The key is a PID or a
// Descriptor, and the callback runs at most once per key in each iteration of StuckChecker.IsStuck.
//
// The callback may recurse to a key that is still being evaluated. That key is assumed to be stuck,
// and IsStuck iterates again if the assumption turns out to be wrong.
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
	if opener == 0 || !s.isProcessStuck(opener) {
		return false
	}
	return s.Rule != Certain || !expectsUserSignal(opener)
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
		if err != nil || len(tids) == 0 {
			return false
		}
		if !all(tids, func(tid uint32) bool { return s.isThreadStuck(pid, tid) }) {
			return false
		}
		return s.Rule == OpenerOnly || !hasTimer(pid)
	})
}

func (s *stuckCheck) isThreadStuck(pid, tid uint32) bool {
	if w := s.Waits.WaitOf(tid); w.IsStuck || len(w.Blockers) > 0 {
		s.sleeps += uint64(tid)
		return w.IsStuck || slices.ContainsFunc(w.Blockers, s.isLockStuck)
	}

	var st stat
	if st.read(tid) != nil || st.state == 'Z' || st.state == 'X' {
		return st.state != 0 // a thread that has exited cannot release anything
	}

	// Verify that the thread slept throughout the check. A shell that was seen in wait(2) may have
	// reaped its command by the time its children are listed.
	before, kind := countSleeps(tid), readWaitKind(tid)
	s.sleeps += uint64(tid) * (uint64(before) + 2)
	return s.isWaitStuck(pid, tid, kind) && readWaitKind(tid) == kind && countSleeps(tid) == before
}

func countSleeps(tid uint32) uint32 {
	n, _ := readStatusField(tid, "voluntary_ctxt_switches:") // 0 if the thread has exited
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

// catchesAll reports whether a process seems to handle every signal. If so, its handlers do not
// reveal which signals it actually expects. Go programs handle every signal, and so does bash when
// it is interactive or has an EXIT trap.
func (st *stat) catchesAll() bool { return hasSignal(st.caught, unix.SIGVTALRM) }

// hasTimer reports whether a process may have a timer running. /proc does not show alarm(2) timers,
// so a SIGALRM handler counts as one.
func hasTimer(pid uint32) bool {
	var st stat
	var path pathBuffer
	n, _ := readFile(path.format(pid, "/timers"), make([]byte, 1)) // the kernel may lack the file
	if n > 0 || st.read(pid) != nil {
		return true
	}
	return hasSignal(st.caught, unix.SIGALRM) && !st.catchesAll()
}

// expectsUserSignal reports whether a process might react to SIGUSR1 or SIGUSR2 from another
// process. Normally it is enough that the process has a handler.
//
// Bash is an exception, because it may install handlers for every signal. While it waits for
// children, it runs traps only if those children are background jobs. A process that handles every
// signal therefore qualifies only while it is waiting and has a background job. Such a job can be
// recognized because it ignores SIGINT.
func expectsUserSignal(pid uint32) bool {
	var st stat
	if st.read(pid) != nil {
		return true
	}
	if !hasSignal(st.caught, unix.SIGUSR1) && !hasSignal(st.caught, unix.SIGUSR2) {
		return false
	}
	if !st.catchesAll() {
		return true
	}

	isInBackground := func(child uint32) bool {
		var c stat
		return c.read(child) == nil && hasSignal(c.ignored&^st.ignored, unix.SIGINT)
	}
	return readWaitKind(pid) == waitChild && slices.ContainsFunc(childrenOf(pid), isInBackground)
}

// maxAncestors is the number of generations that Ancestors examines.
const maxAncestors = 64

// Ancestors returns the ancestors of a thread's process, nearest first.
func Ancestors(tid uint32) (pids []uint32) {
	for pid := Parent(tid); pid != 0 && len(pids) < maxAncestors; pid = Parent(pid) {
		pids = append(pids, pid)
	}
	return pids
}

// awaitedChildren returns the child processes that a thread is waiting for.
func awaitedChildren(pid, tid uint32) []uint32 {
	switch nr, first, second := readSystemCall(tid); {
	case nr == unix.SYS_WAIT4 && int32(first) > 0:
		return []uint32{uint32(first)}
	case nr == unix.SYS_WAITID && first == unix.P_PID:
		return []uint32{uint32(second)}
	}
	return childrenOf(pid)
}

// awaitedPipe returns the pipe on which a thread is blocked in a read or write, or the zero File if
// there is none. A FIFO does not count, because any process could open it.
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
	tids, _ := ReadNumbersAt(unix.AT_FDCWD, processPath(pid, "/task")) // none if it has exited
	for _, tid := range tids {
		text, _ := ReadFileAt(unix.AT_FDCWD, threadPath(pid, tid, "/children")) // empty if exited
		children = append(children, ParseNumbers(text)...)
	}
	return children
}
