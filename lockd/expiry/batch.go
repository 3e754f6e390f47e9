package expiry

import (
	"maps"
	"slices"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Batch is a set of session renewals that a host sends toward the leader.
type Batch struct {
	ID       BatchID
	Sessions []uint64
}

// BatchID identifies a [Batch] of session renewals. It is unique across the cluster.
type BatchID struct {
	TrackerID uint64 // the clock ID of the tracker that created the batch; see New
	Count     uint64 // sequence number within that tracker, starting at 1
}

// A Receipt acknowledges a batch of renewals by giving its sender the index of the resulting log
// entry. It proves that the entry was created after the batch was sent. A receipt thus also covers
// all earlier batches from the same [Tracker].
type Receipt struct {
	Batch BatchID
	Index uint64
}

// Sender identifies a follower, which is a host that sends its batches of renewals through the
// local host. The caller may number its followers however it likes.
type Sender uint64

// A Delivery is a [Receipt] for a batch of renewals, addressed to the follower that sent the batch.
type Delivery struct {
	Sender  Sender
	Receipt Receipt
}

// Renewal is a renewal of this host's own session. Stamp is the time at which the host sent it.
type Renewal struct {
	Session uint64
	Stamp   int64
}

// batches holds the next batch of renewals that this host will send. It also remembers what went
// into earlier batches, so that when one is acknowledged, the host can notify the followers whose
// renewals it contained.
type batches struct {
	count           uint64          // sequence number of the last batch
	sessions        map[uint64]bool // sessions to renew in the next batch
	followerBatches []followerBatch // awaiting a receipt, oldest first
	renewals        []ownRenewal    // not applied yet, oldest first
	deliveries      []Delivery
}

// followerBatch is a batch of renewals that the local host received from a follower and merged into
// one of its own batches.
type followerBatch struct {
	count  uint64 // sequence number of the batch it was merged into
	sender Sender
	batch  Batch
}

// ownRenewal is a renewal of this host's own session that was added to a batch.
type ownRenewal struct {
	Renewal
	count uint64 // sequence number of the batch
	index uint64 // log index from the batch's receipt; 0: no receipt yet
}

// These constants limit how many unacknowledged renewals a host remembers. One applies to the
// batches that it forwards for other hosts, and one to its own renewals. Dropping the oldest is
// harmless, because a newer one has been sent by then.
const (
	maxFollowerBatches = 1 << 12
	maxOwnRenewals     = 16
)

// RenewOwn queues a renewal of this host's own session. The view must be the host's current state.
//
// To learn when the renewal has taken effect, call TakeLeases. At format levels that do not support
// [Batch], watch for a SessionRenewed change with r.Stamp instead.
func (t *Tracker) RenewOwn(now int64, r Renewal, view *state.View) {
	if !view.HasRelays() {
		t.Renew(now, r.Session, r.Stamp)
		return
	}
	b := &t.batches
	t.addSessions(now, r.Session)
	b.renewals = keepLast(append(b.renewals, ownRenewal{Renewal: r, count: b.count + 1}), maxOwnRenewals)
}

// AddBatch merges a follower's batch of renewals into the next batch that this host will send.
func (t *Tracker) AddBatch(now int64, sender Sender, batch Batch) {
	b := &t.batches
	t.addSessions(now, batch.Sessions...)
	b.followerBatches = keepLast(append(b.followerBatches, followerBatch{count: b.count + 1, sender: sender, batch: batch}), maxFollowerBatches)
}

// ResendBatches adds all unacknowledged renewals to the next batch. Call it after reconnecting to
// the leader or to a relay, because the old connection may have lost many hosts' renewals.
func (t *Tracker) ResendBatches(now int64) {
	for _, p := range t.batches.followerBatches {
		t.addSessions(now, p.batch.Sessions...)
	}
	for _, own := range t.batches.renewals {
		if own.index == 0 {
			t.addSessions(now, own.Session)
		}
	}
}

func (t *Tracker) addSessions(now int64, ids ...uint64) {
	for _, id := range ids {
		t.notePending(now, id)
		t.batches.sessions[id] = true
	}
}

func keepLast[T any](list []T, n int) []T { return list[max(0, len(list)-n):] }

// TakeBatch returns the next batch of renewals to send toward the leader. The second result is
// false if this host is the leader or has no renewals to send.
func (t *Tracker) TakeBatch() (batch Batch, exists bool) {
	b := &t.batches
	if t.isLeader || len(b.sessions) == 0 {
		return Batch{}, false
	}
	b.count++
	batch = Batch{ID: BatchID{TrackerID: t.clock, Count: b.count}, Sessions: slices.Sorted(maps.Keys(b.sessions))}
	clear(b.sessions)
	return batch, true
}

// encodeBatch stores the leader's next batch of renewals in op. It lists either the sessions to
// renew or those to skip, whichever are fewer. If it lists those to skip, op renews only session
// IDs up to op.AllUpTo, so that it cannot accidentally renew a session that is opened later.
func (t *Tracker) encodeBatch(op *statepb.Renew) {
	b := &t.batches
	for id := range t.sessions {
		if b.sessions[id] {
			op.Sessions = append(op.Sessions, id)
		} else {
			op.Except = append(op.Except, id)
		}
	}

	if len(op.Except) < len(op.Sessions) {
		op.AllUpTo, op.Sessions = slices.Max(op.Sessions), nil
	} else {
		op.Except = nil
	}
	slices.Sort(op.Except)
	slices.Sort(op.Sessions)

	b.count++
	op.Batch = b.count
	clear(b.sessions)
}

// AddReceipt processes a receipt, which acknowledges one batch of renewals and all earlier ones.
// Receipts for batches that this tracker did not create are ignored.
func (t *Tracker) AddReceipt(r Receipt) {
	b := &t.batches
	if r.Batch.TrackerID != t.clock || r.Batch.Count > b.count {
		return
	}

	for ; len(b.followerBatches) > 0 && b.followerBatches[0].count <= r.Batch.Count; b.followerBatches = b.followerBatches[1:] {
		p := b.followerBatches[0]
		b.deliveries = append(b.deliveries, Delivery{Sender: p.sender, Receipt: Receipt{Batch: p.batch.ID, Index: r.Index}})
	}

	for i := range b.renewals {
		if own := &b.renewals[i]; own.index == 0 && own.count <= r.Batch.Count {
			own.index = r.Index
		}
	}
}

// TakeDeliveries returns the acknowledgments to send to followers for their batches of renewals.
// Call it after HandleChanges and AddReceipt.
func (t *Tracker) TakeDeliveries() []Delivery {
	all := t.batches.deliveries
	t.batches.deliveries = nil
	return all
}

// TakeLeases returns the renewals of this host's session that have taken effect. The host may
// measure its lease from the Stamp of any of them. The view must be the host's current state. Call
// TakeLeases after HandleChanges and AddReceipt.
func (t *Tracker) TakeLeases(view *state.View) (leases []Renewal) {
	t.batches.renewals = slices.DeleteFunc(t.batches.renewals, func(own ownRenewal) bool {
		if own.index == 0 || own.index > view.Index() {
			return false
		}

		// A receipt proves only that the entry was created after the renewal was sent. The state
		// must also show that this entry or a later one renewed the session.
		if s, lives := view.Session(own.Session); lives && s.Renewed >= own.index {
			leases = append(leases, own.Renewal)
		}
		return true
	})
	return leases
}
