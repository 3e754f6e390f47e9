// What the search for deadlocks needs to know of threads: which of them wait for this host, and
// which act alone for their processes.

package lockd

import (
	"sync"
	"time"
)

// threadRegistry knows which threads wait in a request to this host, and which act alone for their
// processes.
type threadRegistry struct {
	*core
	waits map[uint32]threadWaits // guarded by core.mu

	soleReleasersMu sync.Mutex
	// when each thread that acts alone began, since its ID may be used again
	soleReleasers map[uint32]time.Duration
	// with more entries in alone, those of ended threads are removed
	pruneThreshold int
}

// threadWaits are the requests in which a thread waits. There are several only while the daemon has
// yet to notice that one was interrupted.
type threadWaits struct {
	count int
	last  *waitReport
}

// addWait notes that a thread waits in a request to this host. The caller holds core.mu, as that
// of endWait.
func (t *threadRegistry) addWait(tid uint32, w *waitReport) {
	t.mu.AssertHeld()
	if tid != 0 {
		t.waits[tid] = threadWaits{t.waits[tid].count + 1, w}
	}
}

// removeWait notes the end of one wait.
func (t *threadRegistry) removeWait(tid uint32) {
	if w := t.waits[tid]; w.count > 1 {
		t.waits[tid] = threadWaits{w.count - 1, w.last}
	} else {
		delete(t.waits, tid)
	}
}

// IsSoleReleaser reports whether a thread acts alone for its process, see Host.ActAlone.
func (t *threadRegistry) IsSoleReleaser(tid uint32) bool {
	t.soleReleasersMu.Lock()
	defer t.soleReleasersMu.Unlock()
	return t.isSoleReleaserLocked(tid)
}

// isSoleReleaserLocked is ActsAlone for a caller that holds aloneMu.
func (t *threadRegistry) isSoleReleaserLocked(tid uint32) bool {
	began, ok := t.soleReleasers[tid]
	if !ok {
		return false
	}
	info, err := t.processes().ReadInfo(tid)
	return err == nil && info.Started == began
}

// minSoleReleaserLimit is the least number of threads in threads.alone at which those that have ended are
// removed.
const minSoleReleaserLimit = 64

// SetSoleReleaser notes that the caller's thread acts alone for its process: while it waits, no other
// thread of the process releases a lock. So a deadlock is found at once and not only after
// Config.DeadlockWait, even if the process has idle threads. This lasts until the thread calls it
// with false, or ends. It returns an error if the thread is not visible.
func (h *Host) SetSoleReleaser(c *Call, alone bool) error {
	info, err := h.processes().ReadInfo(c.PID)
	if err != nil {
		return err
	}
	t := &h.threads
	t.soleReleasersMu.Lock()
	defer t.soleReleasersMu.Unlock()
	if !alone {
		delete(t.soleReleasers, c.PID)
		return nil
	}
	if t.soleReleasers == nil {
		t.soleReleasers = make(map[uint32]time.Duration)
	}
	t.soleReleasers[c.PID] = info.Started
	if len(t.soleReleasers) > max(t.pruneThreshold, minSoleReleaserLimit) {
		for tid := range t.soleReleasers {
			if !t.isSoleReleaserLocked(tid) {
				delete(t.soleReleasers, tid)
			}
		}
		t.pruneThreshold = 2 * len(t.soleReleasers)
	}
	return nil
}
