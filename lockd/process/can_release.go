package process

import (
	"slices"
	"strconv"

	"golang.org/x/sys/unix"
)

// Threads answers questions about the threads of this host from what the daemon knows. Its methods
// accept any thread and are safe for concurrent use.
type Threads interface {
	// IsWaiting reports whether a thread waits in a request to the daemon.
	IsWaiting(tid uint32) bool
	// ActsAlone reports whether a thread has declared that it acts alone for its process: while it
	// waits, no other thread of the process releases anything.
	ActsAlone(tid uint32) bool
}

// CanRelease reports whether a process could still release one of these descriptors. That is so if
// a thread of a process that has one of them is neither waiting in a request to this daemon, nor in
// wait(2) or vfork(2) for a process of which the same is true. If threads act alone for a process,
// only these count.
//
// A process that cannot be examined (it has ended, or permission is missing) counts as able to
// release, so that no request is refused on a guess. CanRelease examines every process of the host,
// which takes milliseconds, but only if the processes known to have the descriptors are all stuck.
// The goroutine that reads the FUSE device must not call it (see the package comment).
func CanRelease(descriptors []Descriptor, threads Threads) bool {
	s := stuckSearch{threads: threads, stuck: map[uint32]bool{}}
	for _, d := range descriptors {
		opener := d.holderProcess()
		if opener == 0 || !s.isStuck(opener) {
			return true
		}
	}
	return len(descriptors) > 0 && s.hasFreeHolder(descriptors)
}

// OpenerCanRelease is CanRelease for a deadlock that has lasted for long. It examines only the
// process known to have each descriptor and not its heirs, since the lock stays until all of them
// have closed it. A thread that waits for its children is stuck if one of them is. That includes a
// thread that waits for their signal, as timeout(1) does.
func OpenerCanRelease(descriptors []Descriptor, threads Threads) bool {
	s := stuckSearch{threads: threads, stuck: map[uint32]bool{}, isLongStanding: true}
	return slices.ContainsFunc(descriptors, func(d Descriptor) bool {
		opener := d.holderProcess()
		return opener == 0 || !s.isStuck(opener)
	})
}

// stuckSearch keeps the result for each process examined.
type stuckSearch struct {
	isLongStanding bool // see OpenerCanRelease
	threads        Threads
	stuck          map[uint32]bool
}

// fewWanted is the number of descriptors above which it is cheaper to see that a process is stuck
// than to see that it has none of them.
const fewWanted = 8

// hasFreeHolder reports whether any process of the host has one of the descriptors and is not
// stuck.
func (s *stuckSearch) hasFreeHolder(wanted []Descriptor) bool {
	pids, err := readNumbers("/proc")
	if err != nil {
		return true
	}
	search := newHolderSearch(wanted)
	for _, pid := range slices.Backward(pids) { // an heir is mostly among the newest
		if len(wanted) > fewWanted && s.isStuck(pid) {
			continue
		}
		if !s.stuck[pid] && search.isHolder(pid) && !s.isStuck(pid) {
			return true
		}
	}
	return false
}

// isStuck reports whether no thread of a process can act before this daemon answers a request.
func (s *stuckSearch) isStuck(pid uint32) bool {
	if known, ok := s.stuck[pid]; ok {
		return known
	}
	s.stuck[pid] = false // parents form no cycle, but a reused ID must not cause a recursion
	tids, err := readNumbers("/proc/" + strconv.FormatUint(uint64(pid), 10) + "/task")
	if err != nil || len(tids) == 0 {
		return false
	}
	if slices.ContainsFunc(tids, s.threads.ActsAlone) {
		tids = slices.DeleteFunc(tids, func(tid uint32) bool { return !s.threads.ActsAlone(tid) })
	}
	for _, tid := range tids {
		if !s.isThreadStuck(pid, tid) {
			return false
		}
	}
	s.stuck[pid] = true
	return true
}

// isThreadStuck reports whether a thread can act only after this daemon answers a request.
func (s *stuckSearch) isThreadStuck(pid, tid uint32) bool {
	if s.threads.IsWaiting(tid) {
		return true
	}
	var st stat
	if st.read(tid) != nil {
		return false
	}
	switch st.state {
	case 'Z', 'X': // a thread that has ended blocks nothing
		return true
	case 'S', 'D':
	default:
		return false
	}
	switch readWaitKind(tid) {
	case waitChild:
		isStuck := func() bool { return s.waitsForStuckChild(pid, tid) }
		if s.isLongStanding {
			return isStuck()
		}
		return holdsDuringWait(tid, waitChild, isStuck)
	case waitVfork:
		return s.isVforkChildStuck(pid)
	case waitSignal:
		return s.isLongStanding && s.waitsForStuckChild(pid, tid)
	}
	return false
}

// waitsForStuckChild reports whether every child that would end a thread's wait(2) is stuck.
func (s *stuckSearch) waitsForStuckChild(pid, tid uint32) bool {
	children := childrenOf(pid)
	if only := awaitedChild(tid); only != 0 {
		children = []uint32{only}
	}
	if len(children) == 0 {
		return false // it is about to return ECHILD, or its children are unknown
	}
	if s.isLongStanding {
		return slices.ContainsFunc(children, func(child uint32) bool { return !hasEnded(child) && s.isStuck(child) })
	}
	// a shell's foreground process is its youngest child
	for _, child := range slices.Backward(children) {
		if hasEnded(child) || !s.isStuck(child) {
			return false // a child that has ended ends the wait
		}
	}
	return true
}

// isVforkChildStuck reports whether the child that uses this process's memory after vfork(2) is
// stuck.
func (s *stuckSearch) isVforkChildStuck(pid uint32) bool {
	found := false
	for _, child := range childrenOf(pid) {
		if !sameMemory(pid, child) {
			continue
		}
		if !s.isStuck(child) {
			return false
		}
		found = true
	}
	return found
}

// maxWaitingParents is the number of generations that WaitingParents examines.
const maxWaitingParents = 16

// WaitingParents returns the processes that wait in wait(2) or vfork(2) for the process of a thread
// to end, as far as that is known: its parent if that waits for any child, then the parent's
// parent, and so on.
func WaitingParents(tid uint32) (pids []uint32) {
	pid := Tgid(tid)
	for pid != 0 && len(pids) < maxWaitingParents {
		var st stat
		if st.read(pid) != nil || st.ppid == 0 {
			break
		}
		pid = st.ppid
		tids, err := readNumbers("/proc/" + strconv.FormatUint(uint64(pid), 10) + "/task")
		if err != nil || !slices.ContainsFunc(tids, func(tid uint32) bool { w := readWaitKind(tid); return w == waitChild || w == waitVfork }) {
			break
		}
		pids = append(pids, pid)
	}
	return pids
}

const waitidPid = 1 // P_PID, waitid(2)

// awaitedChild returns the process that a thread's wait4 or waitid names, and 0 if it names none or
// is unknown.
func awaitedChild(tid uint32) uint32 {
	nr, first, second := readSystemCall(tid)
	switch {
	case nr == unix.SYS_WAIT4 && int32(first) > 0:
		return uint32(first)
	case nr == unix.SYS_WAITID && first == waitidPid:
		return uint32(second)
	}
	return 0
}

// childrenOf returns the children of all threads of a process.
func childrenOf(pid uint32) []uint32 {
	tids, err := readNumbers("/proc/" + strconv.FormatUint(uint64(pid), 10) + "/task")
	if err != nil {
		return nil
	}
	var children []uint32
	for _, tid := range tids {
		path := append([]byte(threadPath(pid, tid, "/children")), 0)
		text, err := readAll(&path[0], make([]byte, 256))
		if err != nil {
			continue
		}
		for len(text) > 0 {
			var word []byte
			word, text = nextWord(text)
			if n, ok := parseNumber(word); ok {
				children = append(children, uint32(n))
			}
		}
	}
	return children
}
