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

// A childLister lists the children of processes. The kernel has a file for each thread, and each of
// a thousand threads may close a lock. So the lister keeps the list of a process with many threads
// for a moment, and completes it from the PIDs that the kernel has given out since.
type childLister struct {
	// mu is held while the files are read: hundreds of readings at once would leave no processor
	// for the lease. The file stat is not read under it. That waits for an execve(2), whose close
	// may wait for mu.
	mu    sync.Mutex
	lists map[int]childList
}

type childList struct {
	pids    []int
	readAt  time.Duration
	lastPID int // before the reading
}

const (
	// fewThreads is the number of threads up to which it is as cheap to read a new list as to
	// complete an old one.
	fewThreads = 32
	// childListTTL is how long a list is kept. In so short a time the kernel cannot run through all
	// PIDs, so it gives out no PID twice.
	childListTTL = 250 * time.Millisecond
	// maxNewPIDs limits a completion.
	maxNewPIDs = 4096
	// unfinishedForks is how far a completion looks back: a child has its PID before its parent
	// lists it.
	unfinishedForks = 64
)

// list returns the children of a process. Some of them may have ended.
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

// read returns a list that can be completed, and the last PID that it must be completed with.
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

// complete returns the list with the children that have got a PID since, up to lastPID.
func (c childList) complete(parent uint32, lastPID int) []int {
	pids := slices.Clone(c.pids)
	for pid := max(c.lastPID-unfinishedForks, 1); pid <= lastPID; pid++ {
		if process.Exists(uint32(pid)) && !slices.Contains(c.pids, pid) && process.Parent(uint32(pid)) == parent {
			pids = append(pids, pid)
		}
	}
	return pids
}

// readLastPID returns the last PID that the kernel has given out, or 0 if it does not tell.
func readLastPID() int {
	text, _ := os.ReadFile("/proc/sys/kernel/ns_last_pid")
	pid, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	return pid
}
