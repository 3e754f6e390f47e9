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
	// mu serializes reads of the children files in /proc. Hundreds of concurrent reads would leave
	// too little CPU time for renewing the lease.
	//
	// The daemon needs mu to handle a close, so code that holds mu must never wait for one. In
	// particular, it must not read /proc/PID/stat. That read waits for any execve(2) in the
	// process, and execve may be closing a lock's descriptor.
	mu    sync.Mutex
	lists map[int]childList
}

type childList struct {
	pids    []int
	readAt  time.Duration
	lastPID int // the last PID that the kernel had allocated before pids was read
}

const (
	// fewThreads is the thread count up to which a process's list of children is not worth caching.
	// Building the list takes one /proc read per thread.
	fewThreads = 32
	// childListTTL is how long the list of a process's children is cached. The kernel cannot cycle
	// through all PIDs in so short a time, so no PID is reused while the list is cached.
	childListTTL = 250 * time.Millisecond
	// maxNewPIDs limits the cost of updating the cached list of a process's children. An update
	// checks the parent of each newly allocated PID. If there are more new PIDs than this, the list
	// is reread from /proc instead.
	maxNewPIDs = 4096
	// unfinishedForks is a safety margin for updating a cached list of children. The update checks
	// the PIDs allocated since the list was read, plus this many earlier ones. Those may belong to
	// forks that were still in progress, and so were missing from /proc.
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

// read returns a process's children, from the cache if possible.
//
// A cached list may lack the newest children, so the caller must pass lastPID to childList.complete
// to add them. lastPID is the kernel's most recently allocated PID, or 0 if the list is fresh.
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
	hasFewNewPIDs := lastPID != 0 && lastPID >= known.lastPID && lastPID-known.lastPID <= maxNewPIDs
	if isKnown && hasFewNewPIDs {
		return known, lastPID
	}

	if l.lists == nil {
		l.lists = map[int]childList{}
	}
	l.lists[parent.PID] = childList{pids: parent.Children(), readAt: boottime.Now(), lastPID: lastPID}
	return l.lists[parent.PID], 0
}

// complete returns the children listed in c, plus any that the parent has forked since. To find the
// new ones, it checks every PID that the kernel has allocated in the meantime. lastPID is the most
// recent of these.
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
