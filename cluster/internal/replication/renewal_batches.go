package replication

import (
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd/expiry"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file contains the part of SessionExpirer that carries batches of renewals up to the leader,
// and their receipts back down.

// gatherTime is how long a relay holds a follower's batch of renewals, in order to combine it with
// the batches of its other followers. A short wait is enough, because all hosts renew at about the
// same time.
const gatherTime = 10 * time.Millisecond

// RenewOwn renews this host's own session. view is this host's current state.
func (e *SessionExpirer) RenewOwn(r expiry.Renewal, view *state.View) {
	e.mu.Lock()
	e.tracker.RenewOwn(e.now(), r, view)
	e.proposeDue()
	e.mu.Unlock()
	e.wake()
}

// ResendBatches makes the next LeaderStream resend all session renewals that have not been
// acknowledged yet.
func (e *SessionExpirer) ResendBatches() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.ResendBatches(e.now())
	e.proposeDue()
}

// HandlePublishedView completes the session renewals that the given view includes. It acknowledges
// followers' renewals, and extends this host's own lease. The goroutine that applies entries must
// call this method after it has passed the view to the lock manager.
func (e *SessionExpirer) HandlePublishedView(view *state.View) {
	e.mu.Lock()
	e.hostView = view
	e.deliverAndUnlock()
}

// addSender registers a follower that sends its session renewals through this host. The callback
// receives the acknowledgements for that follower, and must not block.
func (e *SessionExpirer) addSender(deliver func(expiry.Receipt)) expiry.Sender {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.lastSender++
	e.senders[e.lastSender] = deliver
	return e.lastSender
}

func (e *SessionExpirer) removeSender(s expiry.Sender) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.senders, s)
}

// addBatch accepts a batch of renewals from a follower. If this host is the leader, it proposes the
// batch. If it is a relay, it forwards the batch after gatherTime.
func (e *SessionExpirer) addBatch(s expiry.Sender, b *clusterpb.RenewalBatch) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.AddBatch(e.now(), s, expiry.Batch{ID: expiry.BatchID{TrackerID: b.Run, Count: b.Count}, Sessions: b.Sessions})
	e.proposeDue()
	if e.tracker.IsLeader() || e.isGathering {
		return
	}
	e.isGathering = true
	time.AfterFunc(gatherTime, func() {
		e.mu.Lock()
		e.isGathering = false
		e.mu.Unlock()
		e.wake()
	})
}

// takeBatch removes and returns the renewals to send to the leader or relay, or nil if there are
// none.
func (e *SessionExpirer) takeBatch() *clusterpb.RenewalBatch {
	e.mu.Lock()
	defer e.mu.Unlock()
	b, exists := e.tracker.TakeBatch()
	if !exists {
		return nil
	}
	return &clusterpb.RenewalBatch{Run: b.ID.TrackerID, Count: b.ID.Count, Sessions: b.Sessions}
}

// addReceipts records acknowledgements of session renewals from the leader or relay. Each one names
// the log entry that contains a batch of renewals. The renewals complete once this host has applied
// that entry.
func (e *SessionExpirer) addReceipts(list []*clusterpb.RenewalReceipt) {
	if len(list) == 0 {
		return
	}
	e.mu.Lock()
	for _, r := range list {
		e.tracker.AddReceipt(expiry.Receipt{Batch: expiry.BatchID{TrackerID: r.Run, Count: r.Count}, Index: r.Index})
	}
	e.deliverAndUnlock()
}

// deliverAndUnlock sends the pending acknowledgements of session renewals to the followers, and
// unlocks e.mu. It then calls RenewLease for each of this host's own renewals that has been
// applied.
func (e *SessionExpirer) deliverAndUnlock() {
	for _, d := range e.tracker.TakeDeliveries() {
		if deliver := e.senders[d.Sender]; deliver != nil {
			deliver(d.Receipt)
		}
	}
	leases := e.tracker.TakeLeases(e.hostView)
	e.mu.Unlock()
	for _, l := range leases {
		e.RenewLease(l.Session, l.Stamp)
	}
}
