package raftadapter

import (
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
)

// writeTimer times the disk writes of raft's main goroutine, to tell a slow disk from a hung one.
type writeTimer struct {
	hangTime time.Duration // see TransportConfig.HangTime

	mu        sync.Mutex
	hangsAt   time.Time // when the write in progress counts as hung; zero if there is none
	isVote    bool      // that write is of a term or a vote
	lastSync  time.Duration
	priorSync time.Duration // the one before lastSync
	votesDue  time.Time     // when the voters should have stored their votes for this host
}

// beginAppend records the start of an append. The caller must call done when it has finished.
func (w *writeTimer) beginAppend() (done func()) {
	start := w.begin(w.hangTime, false)
	return func() { w.end(time.Since(start)) }
}

// beginTerm is like beginAppend, for a new term.
func (w *writeTimer) beginTerm() (done func()) {
	start := w.begin(w.voteLimit(), true)
	return func() { w.end(time.Since(start) / storage.StoreSyncs) }
}

// beginCampaign is like beginTerm, for a term in which this host votes for itself. The voters then
// need about as long again.
func (w *writeTimer) beginCampaign() (done func()) {
	start := time.Now()
	endTerm := w.beginTerm()
	return func() {
		w.mu.Lock()
		w.votesDue = time.Now().Add(min(time.Since(start), w.voteLimit()))
		w.mu.Unlock()
		endTerm()
	}
}

// beginVote is like beginTerm, for a write that says nothing about the disk's speed, because its
// value may be on disk already.
func (w *writeTimer) beginVote() (done func()) {
	w.begin(w.voteLimit(), true)
	return func() { w.end(w.syncTime()) }
}

func (w *writeTimer) begin(limit time.Duration, isVote bool) (start time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	start = time.Now()
	w.hangsAt = start.Add(limit)
	w.isVote = isVote
	return start
}

func (w *writeTimer) end(syncTime time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hangsAt = time.Time{}
	w.priorSync = w.lastSync
	w.lastSync = syncTime
}

// voteLimit returns how long the write of a term or a vote may take before the disk counts as hung.
func (w *writeTimer) voteLimit() time.Duration { return storage.StoreSyncs * w.hangTime }

func (w *writeTimer) isOverdue() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.hangsAt.IsZero() && time.Now().After(w.hangsAt)
}

func (w *writeTimer) isVoting() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	isStoringVote := w.isVote && now.Before(w.hangsAt)
	return isStoringVote || now.Before(w.votesDue)
}

func (w *writeTimer) isAppending() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.isVote && time.Now().Before(w.hangsAt)
}

// syncTime returns the duration of the latest sync. One that hung counts as the slowest that does
// not.
func (w *writeTimer) syncTime() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return min(w.lastSync, w.hangTime)
}

// steadySyncTime is like syncTime, but ignores a single slow sync.
func (w *writeTimer) steadySyncTime() time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return min(w.lastSync, w.priorSync, w.hangTime)
}
