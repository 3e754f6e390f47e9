package replication

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// The most entries and bytes that may wait on one host, for a leader or for raft.
const (
	maxWaiting      = 1 << 16
	maxWaitingBytes = 64 << 20
)

// proposal is an entry on its way to the log.
type proposal struct {
	entry     []byte
	done      func(error) // gets the outcome; may be nil
	queuedAt  time.Time   // when it was queued
	forwarded bool        // another host forwarded it: it fails if this host does not lead
	future    raft.ApplyFuture
}

func (p *proposal) finish(err error) {
	if p.done != nil {
		p.done(err)
	}
}

// EntryRouter gives entries to raft in order, and reports their outcomes in order.
//
// While few entries are under way, Propose gives an entry to raft itself. Otherwise, and while
// there is no leader, entries wait in a queue for the goroutine feed. raft gathers waiting entries
// into one append to the log, with one fsync. The goroutine report waits for the outcomes. While
// another host leads, the LeaderStream takes the entries from the queue.
type EntryRouter struct {
	// blocks while raft has MaxAppendEntries entries that it has not looked at
	apply   func(entry []byte) raft.ApplyFuture
	explain func(error) error // adds a reason to an error of raft
	timeout time.Duration     // how long an entry waits for a leader

	wake       chan struct{} // capacity 1: queue or leading changed
	sent       chan proposal
	goroutines sync.WaitGroup

	leaderIndex atomic.Uint64 // see LeaderIndex; the LeaderStream sets it

	mu        sync.Mutex
	queue     []proposal
	bytes     int           // of the entries in queue
	isLeader  bool          // entries may go to raft
	stream    *LeaderStream // not nil: it takes the entries; nil while leading
	isFeeding bool          // feed is giving entries to raft
	inFlight  int           // entries that raft has, or whose outcome is about to be reported
	closed    bool

	appended  uint64 // entries given to raft here
	forwarded uint64 // entries sent to the leader
}

// NewEntryRouter returns an EntryRouter that does not lead. apply gives an entry to raft, explain
// may add a reason to raft's errors, and timeout is how long an entry waits for a leader.
func NewEntryRouter(apply func([]byte) raft.ApplyFuture, explain func(error) error, timeout time.Duration) *EntryRouter {
	r := &EntryRouter{apply: apply, explain: explain, timeout: timeout, wake: make(chan struct{}, 1), sent: make(chan proposal, 1024)}
	r.goroutines.Go(r.feed)
	r.goroutines.Go(r.report)
	return r
}

// Propose queues an entry. done is called once, never from within Propose; it may be nil.
func (r *EntryRouter) Propose(entry []byte, done func(error)) {
	e := proposal{entry: entry, done: done}
	if err := r.enqueue(e); err != nil {
		go e.finish(err)
	}
}

// ProposeAsLeader proposes an entry that this host must append itself, or not at all. If it returns
// an error, done is not called.
func (r *EntryRouter) ProposeAsLeader(entry []byte, done func(error)) error {
	return r.enqueue(proposal{entry: entry, done: done, forwarded: true})
}

// ProposeAsRelay proposes an entry of a relayed host like one of this host. If it returns an error,
// done is not called.
func (r *EntryRouter) ProposeAsRelay(entry []byte, done func(error)) error {
	return r.enqueue(proposal{entry: entry, done: done})
}

// LeaderIndex returns the highest index of the state that another leader has named in an answer.
// Every entry that was answered has at most this index, unless that leader runs an older program.
func (r *EntryRouter) LeaderIndex() uint64 { return r.leaderIndex.Load() }

// enqueue gives an entry to raft, or queues it.
func (r *EntryRouter) enqueue(e proposal) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.closed:
		return ErrClosed
	case e.forwarded && !r.isLeader:
		return ErrNoLeader
	case len(e.entry) > raftadapter.MaxEntry:
		return ErrTooBig
	case len(r.queue) >= maxWaiting || r.bytes+len(e.entry) > maxWaitingBytes:
		return ErrTooMany
	case r.isLeader && !r.isFeeding && len(r.queue) == 0 && r.inFlight < fewInFlight:
		r.inFlight++
		r.appended++
		e.future = r.apply(e.entry)
		r.sent <- e // neither call blocks: both have space for more than fewInFlight
		return nil
	}
	e.queuedAt = time.Now()
	r.queue = append(r.queue, e)
	r.bytes += len(e.entry)
	if r.stream != nil {
		r.stream.wakeSender()
	} else {
		r.wakeFeeder()
	}
	return nil
}

// fewInFlight is the number of entries in flight below which Propose gives an entry to raft itself.
const fewInFlight = raftadapter.MaxAppendEntries / 2

func (r *EntryRouter) wakeFeeder() { signal(r.wake) }

// signal sends to a channel of capacity 1, unless it has a value.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// SetLeading says whether this host leads, so that entries may go to raft.
func (r *EntryRouter) SetLeading(leading bool) {
	r.mu.Lock()
	r.isLeader = leading
	if leading {
		r.stream = nil
	}
	r.mu.Unlock()
	r.wakeFeeder()
}

// Stop fails every waiting entry, and every later one.
func (r *EntryRouter) Stop() {
	r.mu.Lock()
	r.closed = true
	r.mu.Unlock()
	r.wakeFeeder()
}

// Close stops the EntryRouter and returns when the outcomes of all entries were reported.
func (r *EntryRouter) Close() {
	r.Stop()
	r.goroutines.Wait()
}

// feed is the goroutine that gives queued entries to raft.
func (r *EntryRouter) feed() {
	defer close(r.sent)
	var timer *time.Timer // runs while entries wait for a leader
	var expired <-chan time.Time
	for {
		select {
		case <-r.wake:
		case <-expired:
		}
		if timer != nil {
			timer.Stop()
			timer, expired = nil, nil
		}
		send, fail, wait, closed := r.takeQueue()
		for _, e := range send {
			e.future = r.apply(e.entry)
			r.sent <- e
		}
		for _, e := range fail {
			r.sent <- e
		}
		r.finishFeeding()
		if closed {
			return
		}
		if wait > 0 {
			timer = time.NewTimer(wait)
			expired = timer.C
		}
	}
}

// takeQueue takes the entries for raft and those that have waited too long. wait is how long the
// first of the others may still wait.
func (r *EntryRouter) takeQueue() (send, fail []proposal, wait time.Duration, closed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := r.queue
	switch {
	case r.closed:
		r.queue, r.bytes, r.isFeeding = nil, 0, true
		r.inFlight += len(all)
		return nil, all, 0, true
	case r.isLeader:
		r.queue, r.bytes, r.isFeeding = nil, 0, len(all) > 0
		r.inFlight += len(all)
		r.appended += uint64(len(all))
		return all, nil, 0, false
	}
	now := time.Now()
	isLate := func(e proposal) bool { return e.forwarded || now.Sub(e.queuedAt) >= r.timeout }
	if slices.ContainsFunc(all, isLate) {
		r.queue = nil
		for _, e := range all {
			if isLate(e) {
				fail = append(fail, e)
				r.bytes -= len(e.entry)
			} else {
				r.queue = append(r.queue, e)
			}
		}
	}
	r.inFlight += len(fail)
	if len(r.queue) > 0 {
		wait = r.timeout - now.Sub(r.queue[0].queuedAt)
		if r.stream != nil {
			r.stream.wakeSender()
		}
	}
	return nil, fail, wait, false
}

func (r *EntryRouter) finishFeeding() {
	r.mu.Lock()
	r.isFeeding = false
	r.mu.Unlock()
}

// report is the goroutine that reports the outcomes.
func (r *EntryRouter) report() {
	for e := range r.sent {
		var err error
		switch {
		case e.future != nil:
			err = r.awaitOutcome(e.future)
		case r.isClosed():
			err = ErrClosed
		default:
			err = r.explain(ErrNoLeader)
		}
		r.mu.Lock()
		r.inFlight--
		r.mu.Unlock()
		e.finish(err)
	}
}

// Counts returns how many entries went to raft here, and how many to the leader.
func (r *EntryRouter) Counts() (appended, forwarded uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.appended, r.forwarded
}

func (r *EntryRouter) isClosed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.closed
}

func (r *EntryRouter) awaitOutcome(f raft.ApplyFuture) error {
	err := f.Error()
	if err == nil {
		err, _ = f.Response().(error)
		return err
	}
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return r.explain(fmt.Errorf("%w (%w)", ErrNoLeader, err))
	case errors.Is(err, raft.ErrRaftShutdown):
		return ErrClosed
	}
	return r.explain(err)
}

// attachStream makes a stream take the entries from the queue. It returns false if this host leads
// itself, or stops.
func (r *EntryRouter) attachStream(s *LeaderStream) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.isLeader || r.closed {
		return false
	}
	r.stream = s
	s.wakeSender()
	return true
}

// detachStream reverses attachStream: entries wait in the queue again. Entries that are in flight
// on the stream are about to fail. If there are any, the entries in the queue must fail too,
// because entries make sense only in their order, and detachStream returns them. The caller holds
// the stream's mu.
func (r *EntryRouter) detachStream(s *LeaderStream, inFlight bool) (behind []proposal) {
	r.mu.Lock()
	if r.stream == s {
		r.stream = nil
		if inFlight {
			behind, r.queue, r.bytes = r.queue, nil, 0
		}
	}
	r.mu.Unlock()
	r.wakeFeeder()
	return behind
}

// takeForStream takes the next entries for a stream: at least one if there is any, and at most so
// many entries or bytes.
func (r *EntryRouter) takeForStream(s *LeaderStream, entries, bytes int) []proposal {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stream != s || r.closed {
		return nil
	}
	n, size := 0, 0
	for n < len(r.queue) && n < entries {
		if r.queue[n].forwarded { // from the time when this host led: feed is about to fail it
			r.wakeFeeder()
			break
		}
		if size += len(r.queue[n].entry); n > 0 && size > bytes {
			break
		}
		r.bytes -= len(r.queue[n].entry)
		n++
	}
	r.forwarded += uint64(n)
	batch := r.queue[:n:n]
	r.queue = r.queue[n:]
	if len(r.queue) == 0 {
		r.queue = nil
	}
	return batch
}

// WakeStream makes the stream to the leader, if there is one, look for something to send.
func (r *EntryRouter) WakeStream() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.stream != nil {
		r.stream.wakeSender()
	}
}
