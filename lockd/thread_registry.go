// This file tracks what deadlock detection needs to know about threads: which are blocked in a
// request to this host, and which have declared that no other thread releases their process's
// locks.

package lockd

import (
	"sync"
	"time"
)

// threadRegistry tracks the threads that are blocked in a request to this host, and those that have
// declared themselves sole releasers with Host.SetSoleReleaser.
type threadRegistry struct {
	*core
	waits map[uint32]threadWaits // guarded by core.mu

	soleReleasersMu sync.Mutex
	// soleReleasers holds the threads that have declared that no other thread of their process will
	// release a lock while they wait. It maps each thread ID to the thread's start time, which
	// reveals whether the ID has been reused.
	soleReleasers map[uint32]time.Duration
	// pruneThreshold is the size of soleReleasers above which exited threads are removed.
	pruneThreshold int
}

// threadWaits describes the requests in which one thread is blocked. A thread normally has only
// one, but can have more if the daemon has not yet noticed that an earlier request was interrupted.
type threadWaits struct {
	count int
	last  *waitReport
}

// addWait records that a thread is blocked in a request. The caller must hold core.mu.
func (t *threadRegistry) addWait(tid uint32, w *waitReport) {
	t.mu.AssertHeld()
	if tid != 0 {
		t.waits[tid] = threadWaits{t.waits[tid].count + 1, w}
	}
}

// removeWait undoes one addWait. The caller must hold core.mu.
func (t *threadRegistry) removeWait(tid uint32) {
	if w := t.waits[tid]; w.count > 1 {
		t.waits[tid] = threadWaits{w.count - 1, w.last}
	} else {
		delete(t.waits, tid)
	}
}

// lastWaitOf returns the latest request in which a thread is blocked, or nil. The caller must hold
// core.mu.
func (t *threadRegistry) lastWaitOf(tid uint32) *waitReport { return t.waits[tid].last }

// IsSoleReleaser reports whether a thread has declared that no other thread releases its process's
// locks. See Host.SetSoleReleaser.
func (t *threadRegistry) IsSoleReleaser(tid uint32) bool {
	t.soleReleasersMu.Lock()
	defer t.soleReleasersMu.Unlock()
	return t.isSoleReleaserLocked(tid)
}

// isSoleReleaserLocked implements IsSoleReleaser. The caller must hold soleReleasersMu.
func (t *threadRegistry) isSoleReleaserLocked(tid uint32) bool {
	began, ok := t.soleReleasers[tid]
	if !ok {
		return false
	}
	info, err := t.processes().ReadInfo(tid)
	return err == nil && info.Started == began
}

// minSoleReleaserLimit is the size up to which the threadRegistry.soleReleasers map is never
// scanned for threads that have exited.
const minSoleReleaserLimit = 64

func (t *threadRegistry) setSoleReleaser(thread uint32, alone bool) error {
	info, err := t.processes().ReadInfo(thread)
	if err != nil {
		return err
	}

	t.soleReleasersMu.Lock()
	defer t.soleReleasersMu.Unlock()
	if !alone {
		delete(t.soleReleasers, thread)
		return nil
	}
	if t.soleReleasers == nil {
		t.soleReleasers = make(map[uint32]time.Duration)
	}
	t.soleReleasers[thread] = info.Started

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

func (t *threadRegistry) exportTo(x *Handover) {
	t.soleReleasersMu.Lock()
	defer t.soleReleasersMu.Unlock()
	x.ActingAlone = t.soleReleasers
}

func (t *threadRegistry) importFrom(x *Handover) { t.soleReleasers = x.ActingAlone }
