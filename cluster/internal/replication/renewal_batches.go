package replication

import (
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd/expiry"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file has the part of the SessionExpirer that carries batches of renewals up to the leader,
// and their receipts back.

// gatherTime is how long a relay waits for the batches of its other followers. All hosts renew at
// about the same moment.
const gatherTime = 10 * time.Millisecond

// RenewOwn renews the session of this host, whose state is the view.
func (e *SessionExpirer) RenewOwn(r expiry.Renewal, view *state.View) {
	e.mu.Lock()
	e.tracker.RenewOwn(e.now(), r, view)
	e.proposeDue()
	e.mu.Unlock()
	e.wake()
}

// ResendBatches makes the next LeaderStream send the renewals again that have no receipt.
func (e *SessionExpirer) ResendBatches() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tracker.ResendBatches(e.now())
	e.proposeDue()
}

// HandlePublishedView takes a view that the host has got. The goroutine that applies entries calls it.
func (e *SessionExpirer) HandlePublishedView(view *state.View) {
	e.mu.Lock()
	e.hostView = view
	e.deliverAndUnlock()
}

// addSender adds the stream of a follower. deliver gets the receipts for its batches, and must not
// block.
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

// addBatch takes the batch of a follower.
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

// takeBatch takes the batch for the leader or the relay. It returns nil if there is none.
func (e *SessionExpirer) takeBatch() *clusterpb.RenewalBatch {
	e.mu.Lock()
	defer e.mu.Unlock()
	b, exists := e.tracker.TakeBatch()
	if !exists {
		return nil
	}
	return &clusterpb.RenewalBatch{Run: b.ID.TrackerID, Count: b.ID.Count, Sessions: b.Sessions}
}

// addReceipts takes the receipts that the leader or the relay has sent.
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

// deliverAndUnlock passes receipts on to the followers, releases mu, and gives the host its leases.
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
