package raftadapter

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Raft starts the next append as soon as the previous one has returned. On a slow disk, that wastes
// syncs in two ways. Raft's main goroutine cannot commit an entry while it is storing later ones.
// And the followers are still busy, so they store each batch after the leader instead of alongside
// it (early_entries.go). A commit then takes four syncs or more.
//
// The batcher therefore keeps one batch in flight, and holds later entries until it is committed:
//
//	leader   ├─ stores A ─┤      ┌─► commits A ├─ stores B, C, D ─┤      ┌─► commits B, C, D
//	voter      ├─ stores A ─┤ ───┘               ├─ stores B, C, D ─┤ ───┘
//
// An entry waits for at most two syncs and two round trips. The disks are idle for one round trip
// per batch, so this pays only if a sync takes longer than that (batch_policy.go).
//
// Holding an entry cannot affect safety, because raft has not seen it yet. It is as if the entry
// had waited in raft's own queue, and it gets the same result as it would there.

// batchTarget is what a batcher needs from raft.
type batchTarget interface {
	// holdLimit returns how long an entry may wait for the previous batch, or 0 if it should not.
	holdLimit() time.Duration
	// submit passes an entry to raft. It blocks while raft's queue is full.
	submit(entry raft.Log) raft.ApplyFuture
	// pauseAppends keeps raft from starting an append until resume is called. Neither blocks.
	pauseAppends() (resume func())
	CurrentTerm() uint64
}

// batcher passes entries to raft, in order. It has no goroutine, and relies on its caller to wait
// for the entries' futures in order: to wait for a held entry means that all earlier ones are done.
type batcher struct {
	target batchTarget

	// turn is a semaphore of capacity 1 that guards the fields below. It is held while entries are
	// submitted, to keep them in order.
	turn chan struct{}
	held *batch        // nil if no entry is held
	last *batchedEntry // the newest entry, or nil if it went to raft without a hold limit
}

// batch is a group of entries that go to raft together.
type batch struct {
	entries   []*batchedEntry
	bytes     int
	term      uint64
	start     time.Time
	timer     *time.Timer   // submits the batch when its hold limit has passed
	submitted chan struct{} // closed once all entries have their raft futures
}

// batchedEntry is the future of an entry. As with raft's futures, Index and Response may be called
// only after Error has returned.
type batchedEntry struct {
	raft.ApplyFuture // raft's future; nil while the entry is held

	batcher    *batcher
	batch      *batch // nil if the entry was not held
	isFirst    bool   // the entry is the first of its batch
	log        raft.Log
	isResolved atomic.Bool
}

func newBatcher(target batchTarget) *batcher {
	return &batcher{target: target, turn: make(chan struct{}, 1)}
}

// apply submits an entry to raft, or holds it for the next batch. It blocks only while raft's queue
// is full.
func (b *batcher) apply(log raft.Log) raft.ApplyFuture {
	b.turn <- struct{}{}
	defer func() { <-b.turn }()

	if b.held == nil {
		limit := b.target.holdLimit()
		if limit == 0 {
			b.last = nil
			return b.target.submit(log)
		}
		if b.last == nil || b.last.isResolved.Load() {
			b.last = &batchedEntry{ApplyFuture: b.target.submit(log), batcher: b}
			return b.last
		}
		b.startBatch(limit)
	}

	b.last = &batchedEntry{batcher: b, batch: b.held, isFirst: len(b.held.entries) == 0, log: log}
	b.held.entries = append(b.held.entries, b.last)
	b.held.bytes += len(log.Data)
	if len(b.held.entries) >= MaxAppendEntries || b.held.bytes >= MessageBytes {
		b.submitHeld() // a larger batch would not fit into one message
	}
	return b.last
}

// flush submits the held entries without waiting for the previous batch. It blocks while raft's
// queue is full.
func (b *batcher) flush() {
	b.turn <- struct{}{}
	defer func() { <-b.turn }()
	if b.held != nil {
		b.submitHeld()
	}
}

// startBatch starts to hold entries, for at most the given time. The caller must hold b.turn.
func (b *batcher) startBatch(limit time.Duration) {
	next := &batch{term: b.target.CurrentTerm(), start: time.Now(), submitted: make(chan struct{})}
	next.timer = time.AfterFunc(limit, func() { b.release(next) })
	b.held = next
}

// release returns once the given batch has been submitted, and submits it if it is still held.
func (b *batcher) release(wanted *batch) {
	select {
	case <-wanted.submitted:
	case b.turn <- struct{}{}:
		if b.held == wanted {
			b.submitHeld()
		}
		<-b.turn
	}
}

// submitHeld passes the held entries to raft. The caller must hold b.turn.
func (b *batcher) submitHeld() {
	held := b.held
	b.held = nil
	held.timer.Stop()
	defer close(held.submitted)

	if len(held.entries) > 1 {
		// Otherwise raft might store the first entry alone, and need a second sync for the others.
		resume := b.target.pauseAppends()
		defer resume()
	}
	// Raft rejects the entries in its queue when it steps down, so none of them reaches a later term.
	isDeposed := b.target.CurrentTerm() != held.term
	for _, e := range held.entries {
		if isDeposed {
			e.ApplyFuture = refusedFuture{raft.ErrNotLeader}
		} else {
			e.ApplyFuture = b.target.submit(e.log)
		}
	}
}

// Error waits for the entry's result. If the entry is still held, Error submits its batch first.
func (e *batchedEntry) Error() error {
	if e.batch != nil {
		if e.isFirst {
			e.batch.linger()
		}
		e.batcher.release(e.batch)
	}
	defer e.isResolved.Store(true)
	return e.ApplyFuture.Error()
}

// A host limits its entries in flight, so a result often lets it propose all the commands that it
// has collected in the meantime. Those of the leader's own host would just miss the next batch, and
// wait for a third sync. The batch therefore lingers for lingerTime, if it has been waiting for
// longer than minWaitToLinger. A shorter wait is no sign of load: a single client's next entry can
// arrive just before the leader is done with its previous one.
const (
	lingerTime      = 200 * time.Microsecond
	minWaitToLinger = time.Millisecond
)

// linger gives the hosts time to react to the results of the previous batch.
func (b *batch) linger() {
	if time.Since(b.start) < minWaitToLinger {
		return
	}
	select {
	case <-b.submitted:
	case <-time.After(lingerTime):
	}
}

// batchedRaft is the batchTarget of a running raft.
type batchedRaft struct {
	*raft.Raft
	trans *Transport
}

func (r batchedRaft) holdLimit() time.Duration { return r.trans.holdLimit() }

func (r batchedRaft) submit(entry raft.Log) raft.ApplyFuture { return r.ApplyLog(entry, 0) }

// maxAppendPause limits how long pauseAppends stops raft. The caller would otherwise wait forever
// if it found raft's queue full.
const maxAppendPause = 5 * time.Millisecond

// pauseAppends occupies raft's main goroutine with a request whose response is not read until
// resume is called. Raft ignores a request with term 0, so it needs no Transport.requestTurn.
func (r batchedRaft) pauseAppends() (resume func()) {
	response := make(chan raft.RPCResponse)
	select {
	case r.trans.requests <- raft.RPC{Command: emptyRequest(0), RespChan: response}:
	default:
		return func() {} // raft is busy anyway
	}

	readResponse := func() { <-response }
	timer := time.AfterFunc(maxAppendPause, readResponse)
	return func() {
		if timer.Stop() {
			go readResponse()
		}
	}
}
