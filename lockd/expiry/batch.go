package expiry

import (
	"maps"
	"slices"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Batch is a set of renewals on its way to the leader.
type Batch struct {
	ID       BatchID
	Sessions []uint64
}

// BatchID names a batch in the whole cluster.
type BatchID struct {
	TrackerID uint64 // the clock number of the tracker that made it
	Count     uint64 // counts the batches of that tracker, from 1 on
}

// Receipt says that the entry Index was made after a batch was sent, and so after all earlier
// batches of its tracker.
type Receipt struct {
	Batch BatchID
	Index uint64
}

// Sender is the caller's number for a follower that sends batches.
type Sender uint64

// Delivery is a receipt for a follower.
type Delivery struct {
	Sender  Sender
	Receipt Receipt
}

// Renewal is a renewal of this host's own session. The stamp is the time at which the host sent it.
type Renewal struct {
	Session uint64
	Stamp   int64
}

// batches remembers which renewals went into which batch of this tracker.
type batches struct {
	count           uint64          // of the last batch
	sessions        map[uint64]bool // of the next one
	followerBatches []followerBatch // without a receipt, oldest first
	renewals        []ownRenewal    // not applied yet, oldest first
	deliveries      []Delivery
}

// followerBatch is a follower's batch that went into a batch of this tracker.
type followerBatch struct {
	count  uint64 // of this tracker's batch
	sender Sender
	batch  Batch
}

// ownRenewal is a renewal that went into a batch of this tracker.
type ownRenewal struct {
	Renewal
	count uint64 // of the batch
	index uint64 // of its receipt; 0: there is none yet
}

// The most parts and own renewals that wait. Beyond that the oldest are forgotten: their hosts have
// sent newer ones.
const (
	maxFollowerBatches = 1 << 12
	maxOwnRenewals     = 16
)

// RenewOwn adds a renewal of this host, whose state is the view. If the format level has batches,
// TakeLeases returns the renewal once it counts. Otherwise a change SessionRenewed has its stamp.
func (t *Tracker) RenewOwn(now int64, r Renewal, view *state.View) {
	if !view.HasRelays() {
		t.Renew(now, r.Session, r.Stamp)
		return
	}
	b := &t.batches
	t.addSessions(now, r.Session)
	b.renewals = keepLast(append(b.renewals, ownRenewal{Renewal: r, count: b.count + 1}), maxOwnRenewals)
}

// AddBatch merges a follower's batch into the next one of this tracker.
func (t *Tracker) AddBatch(now int64, sender Sender, batch Batch) {
	b := &t.batches
	t.addSessions(now, batch.Sessions...)
	b.followerBatches = keepLast(append(b.followerBatches, followerBatch{count: b.count + 1, sender: sender, batch: batch}), maxFollowerBatches)
}

// ResendBatches puts all renewals without a receipt into the next batch. The caller has a new link
// towards the leader, and the old one may have lost the renewals of many hosts.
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

// addSessions adds sessions to the next batch.
func (t *Tracker) addSessions(now int64, ids ...uint64) {
	for _, id := range ids {
		t.notePending(now, id)
		t.batches.sessions[id] = true
	}
}

func keepLast[T any](list []T, n int) []T { return list[max(0, len(list)-n):] }

// TakeBatch returns the batch to send towards the leader. There is none if this host leads or has
// no renewals.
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

// encodeBatch puts the leader's next batch into a command. It lists the sessions without a renewal
// or those with one, whichever are fewer. A session that is opened later has a higher ID, so the
// command never renews it.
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

// AddReceipt takes the receipt for a batch. It ignores one for a batch that this tracker has not
// made.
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

// TakeDeliveries returns the receipts to send to followers. There may be new ones after Applied and
// AddReceipt.
func (t *Tracker) TakeDeliveries() []Delivery {
	all := t.batches.deliveries
	t.batches.deliveries = nil
	return all
}

// TakeLeases returns the renewals of this host from whose stamps its lease may count. The view is
// the state that the host acts on. There may be new ones after Applied and AddReceipt.
func (t *Tracker) TakeLeases(view *state.View) (leases []Renewal) {
	t.batches.renewals = slices.DeleteFunc(t.batches.renewals, func(own ownRenewal) bool {
		if own.index == 0 || own.index > view.Index() {
			return false
		}
		if s, lives := view.Session(own.Session); lives && s.Renewed >= own.index {
			leases = append(leases, own.Renewal)
		}
		return true
	})
	return leases
}
