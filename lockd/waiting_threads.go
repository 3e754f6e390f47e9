// What the search for deadlocks needs to know of threads: which of them wait for this host, and
// which act alone for their processes.

package lockd

import (
	"sync"
	"time"
)

// threads knows which threads wait in a request to this host, and which act alone for their
// processes.
type threads struct {
	*core
	waits map[uint32]threadWaits // guarded by core.mu

	aloneMu sync.Mutex
	// when each thread that acts alone began, since its ID may be used again
	alone map[uint32]time.Duration
	// with more entries in alone, those of ended threads are removed
	limit int
}

// threadWaits are the requests in which a thread waits. There are several only while the daemon has
// yet to notice that one was interrupted.
type threadWaits struct {
	count int
	last  *waitReport
}

// beginWait notes that a thread waits in a request to this host. The caller holds core.mu, as that
// of endWait.
func (t *threads) beginWait(tid uint32, w *waitReport) {
	t.mu.AssertHeld()
	if tid != 0 {
		t.waits[tid] = threadWaits{t.waits[tid].count + 1, w}
	}
}

// endWait notes the end of one wait.
func (t *threads) endWait(tid uint32) {
	if w := t.waits[tid]; w.count > 1 {
		t.waits[tid] = threadWaits{w.count - 1, w.last}
	} else {
		delete(t.waits, tid)
	}
}

// ActsAlone reports whether a thread acts alone for its process, see Host.ActAlone.
func (t *threads) ActsAlone(tid uint32) bool {
	t.aloneMu.Lock()
	defer t.aloneMu.Unlock()
	return t.isAlone(tid)
}

// isAlone is ActsAlone for a caller that holds aloneMu.
func (t *threads) isAlone(tid uint32) bool {
	began, ok := t.alone[tid]
	if !ok {
		return false
	}
	info, err := t.processes().Look(tid)
	return err == nil && info.Started == began
}

// minAloneLimit is the least number of threads in threads.alone at which those that have ended are
// removed.
const minAloneLimit = 64

// ActAlone notes that the caller's thread acts alone for its process: while it waits, no other
// thread of the process releases a lock. So a deadlock is found at once and not only after
// Config.DeadlockWait, even if the process has idle threads. This lasts until the thread calls it
// with false, or ends. It returns an error if the thread is not visible.
func (h *Host) ActAlone(c *Call, alone bool) error {
	info, err := h.processes().Look(c.PID)
	if err != nil {
		return err
	}
	t := &h.threads
	t.aloneMu.Lock()
	defer t.aloneMu.Unlock()
	if !alone {
		delete(t.alone, c.PID)
		return nil
	}
	if t.alone == nil {
		t.alone = make(map[uint32]time.Duration)
	}
	t.alone[c.PID] = info.Started
	if len(t.alone) > max(t.limit, minAloneLimit) {
		for tid := range t.alone {
			if !t.isAlone(tid) {
				delete(t.alone, tid)
			}
		}
		t.limit = 2 * len(t.alone)
	}
	return nil
}
