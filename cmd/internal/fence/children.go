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

// A childLister lists the children of processes. /proc has a separate children file for each
// thread, and each of a thousand threads may close a lock, so rereading them all on every close
// would be too slow. The lister therefore briefly caches the list for a process with many threads,
// and updates it by checking only the PIDs that the kernel has allocated since.
type childLister struct {
	// mu is held while reading the children files, because hundreds of concurrent reads would
	// starve lease renewal of CPU. /proc/PID/stat must not be read while holding mu. That read
	// waits for any execve(2) in the process, and the execve may be closing a lock, which needs mu.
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
	// childListTTL is how long a list is cached. It is too short for the kernel to cycle through
	// all PIDs, so no PID is reused in the meantime.
	childListTTL = 250 * time.Millisecond
	// maxNewPIDs limits how many newly allocated PIDs are checked to update a cached list. If there
	// are more, the list is reread.
	maxNewPIDs = 4096
	// unfinishedForks is the number of PIDs below childList.lastPID that are also checked when a
	// list is updated. They are needed because a child gets its PID before it appears in its
	// parent's children file.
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
// children, so the caller must add them by passing the lastPID result to childList.complete. That
// result is 0 if the list was freshly read.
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

// complete returns the cached PIDs, plus the PIDs of any children that were forked after the list
// was read. It checks new PIDs up to lastPID.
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
