package fence

import (
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/process"
)

// A childLister lists the children of processes. The list is needed whenever a process closes a
// fenced lock's descriptor, because its children may have inherited the lock.
//
// /proc lists children in a separate file for each thread. If a process has a thousand threads that
// each close a lock, reading a thousand files per close would be too slow. For a process with many
// threads, the lister therefore caches the list briefly. It updates the list by checking only the
// PIDs that the kernel has allocated since.
type childLister struct {
	// mu is held while reading /proc/PID/task/TID/children, because hundreds of concurrent reads
	// would leave too little CPU time for renewing the lease.
	//
	// Reading /proc/PID/stat while holding mu could deadlock. The read waits for any execve(2) in
	// that process. The execve may be closing a lock's descriptor, and the daemon needs mu to
	// handle that close.
	mu    sync.Mutex
	lists map[int]childList
}

type childList struct {
	pids    []int
	readAt  time.Duration
	lastPID int // the last PID that the kernel had allocated before pids was read
}

const (
	// fewThreads is the largest number of threads for which rereading a process's children is as
	// cheap as updating a cached list.
	fewThreads = 32
	// childListTTL is how long the list of a process's children is cached. The kernel cannot cycle
	// through all PIDs in so short a time, so no PID is reused while the list is cached.
	childListTTL = 250 * time.Millisecond
	// maxNewPIDs limits the cost of updating the cached list of a process's children. An update
	// checks the parent of each newly allocated PID. If there are more new PIDs than this, the list
	// is reread from /proc instead.
	maxNewPIDs = 4096
	// unfinishedForks is how many older PIDs are rechecked when a cached list of children is
	// updated. A child gets its PID before /proc lists it as a child. The cached list may therefore
	// lack a child whose PID is just below childList.lastPID.
	unfinishedForks = 64
)

// list returns the PIDs of a process's children. Some of them may have exited.
func (l *childLister) list(pid uint32) []int {
	parent, err := kill.Open(int(pid))
	if err != nil {
		return nil
	}
	defer parent.Close()
	if parent.CountThreads() <= fewThreads {
		return parent.Children()
	}
	known, lastPID := l.read(parent, boottime.Now())
	return known.complete(pid, lastPID)
}

// read returns a process's children, from the cache if possible. A cached list may lack the newest
// children. In that case read also returns the last PID that the kernel has allocated, which the
// caller must pass to childList.complete to find them. For a freshly read list, it returns 0
// instead of that PID.
func (l *childLister) read(parent *kill.Process, now time.Duration) (known childList, lastPID int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for pid, old := range l.lists {
		if now-old.readAt > childListTTL {
			delete(l.lists, pid)
		}
	}

	known, isKnown := l.lists[parent.PID]
	lastPID = readLastPID()
	if isKnown && lastPID != 0 && lastPID >= known.lastPID && lastPID-known.lastPID <= maxNewPIDs {
		return known, lastPID
	}

	if l.lists == nil {
		l.lists = map[int]childList{}
	}
	l.lists[parent.PID] = childList{pids: parent.Children(), readAt: boottime.Now(), lastPID: lastPID}
	return l.lists[parent.PID], 0
}

// complete returns the PIDs of a process's children, including any that were forked after c was
// read. It finds those by checking the parent of each new PID up to lastPID.
func (c childList) complete(parent uint32, lastPID int) []int {
	pids := slices.Clone(c.pids)
	for pid := max(c.lastPID-unfinishedForks, 1); pid <= lastPID; pid++ {
		if process.Exists(uint32(pid)) && !slices.Contains(c.pids, pid) && process.Parent(uint32(pid)) == parent {
			pids = append(pids, pid)
		}
	}
	return pids
}

// readLastPID returns the PID that the kernel allocated most recently, or 0 if it is unavailable.
func readLastPID() int {
	text, _ := os.ReadFile("/proc/sys/kernel/ns_last_pid")
	pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return pid
}
