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
	since     time.Time   // when it was queued
	forwarded bool        // another host forwarded it: it fails if this host does not lead
	future    raft.ApplyFuture
}

func (p *proposal) finish(err error) {
	if p.done != nil {
		p.done(err)
	}
}

// Proposer gives entries to raft in order, and reports their outcomes in order.
//
// While few entries are under way, Propose gives an entry to raft itself. Otherwise, and while there is no leader, entries wait in a queue
// for the goroutine feed. raft gathers waiting entries into one append to the log, with one fsync. The goroutine report waits for the
// outcomes. While another host leads, the LeaderStream takes the entries from the queue.
type Proposer struct {
	apply   func(entry []byte) raft.ApplyFuture // blocks while raft has MaxAppendEntries entries that it has not looked at
	explain func(error) error                   // adds a reason to an error of raft
	timeout time.Duration                       // how long an entry waits for a leader

	wake  chan struct{} // capacity 1: queue or leading changed
	sent  chan proposal
	ended sync.WaitGroup

	leaderIndex atomic.Uint64 // see LeaderIndex; the LeaderStream sets it

	mu       sync.Mutex
	queue    []proposal
	bytes    int           // of the entries in queue
	leading  bool          // entries may go to raft
	stream   *LeaderStream // not nil: it takes the entries; nil while leading
	feeding  bool          // feed is giving entries to raft
	inFlight int           // entries that raft has, or whose outcome is about to be reported
	closed   bool

	appended  uint64 // entries given to raft here
	forwarded uint64 // entries sent to the leader
}

// NewProposer returns a Proposer that does not lead. apply gives an entry to raft, explain may add a reason to raft's errors, and timeout
// is how long an entry waits for a leader.
func NewProposer(apply func([]byte) raft.ApplyFuture, explain func(error) error, timeout time.Duration) *Proposer {
	p := &Proposer{apply: apply, explain: explain, timeout: timeout, wake: make(chan struct{}, 1), sent: make(chan proposal, 1024)}
	p.ended.Go(p.feed)
	p.ended.Go(p.report)
	return p
}

// Propose queues an entry. done is called once, never from within Propose; it may be nil.
func (p *Proposer) Propose(entry []byte, done func(error)) {
	e := proposal{entry: entry, done: done}
	if err := p.enqueue(e); err != nil {
		go e.finish(err)
	}
}

// ProposeAsLeader proposes an entry that this host must append itself, or not at all. If it returns an error, done is not called.
func (p *Proposer) ProposeAsLeader(entry []byte, done func(error)) error {
	return p.enqueue(proposal{entry: entry, done: done, forwarded: true})
}

// ProposeAsRelay proposes an entry of a relayed host like one of this host. If it returns an error, done is not called.
func (p *Proposer) ProposeAsRelay(entry []byte, done func(error)) error {
	return p.enqueue(proposal{entry: entry, done: done})
}

// LeaderIndex returns the highest index of the state that an answer of another leader has named. No answered entry is after it, unless that
// leader runs an older program.
func (p *Proposer) LeaderIndex() uint64 { return p.leaderIndex.Load() }

// enqueue gives an entry to raft, or queues it.
func (p *Proposer) enqueue(e proposal) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.closed:
		return ErrClosed
	case e.forwarded && !p.leading:
		return ErrNoLeader
	case len(e.entry) > raftadapter.MaxEntry:
		return ErrTooBig
	case len(p.queue) >= maxWaiting || p.bytes+len(e.entry) > maxWaitingBytes:
		return ErrTooMany
	case p.leading && !p.feeding && len(p.queue) == 0 && p.inFlight < fewInFlight:
		p.inFlight++
		p.appended++
		e.future = p.apply(e.entry)
		p.sent <- e // neither call blocks: both have space for more than fewInFlight
		return nil
	}
	e.since = time.Now()
	p.queue = append(p.queue, e)
	p.bytes += len(e.entry)
	if p.stream != nil {
		p.stream.wakeSender()
	} else {
		p.wakeFeeder()
	}
	return nil
}

// fewInFlight is the number of entries in flight below which Propose gives an entry to raft itself.
const fewInFlight = raftadapter.MaxAppendEntries / 2

func (p *Proposer) wakeFeeder() { signal(p.wake) }

// signal sends to a channel of capacity 1, unless it has a value.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}

// SetLeading says whether this host leads, so that entries may go to raft.
func (p *Proposer) SetLeading(leading bool) {
	p.mu.Lock()
	p.leading = leading
	if leading {
		p.stream = nil
	}
	p.mu.Unlock()
	p.wakeFeeder()
}

// Stop fails every waiting entry, and every later one.
func (p *Proposer) Stop() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.wakeFeeder()
}

// Close stops the Proposer and returns when the outcomes of all entries were reported.
func (p *Proposer) Close() {
	p.Stop()
	p.ended.Wait()
}

// feed is the goroutine that gives queued entries to raft.
func (p *Proposer) feed() {
	defer close(p.sent)
	var timer *time.Timer // runs while entries wait for a leader
	var expired <-chan time.Time
	for {
		select {
		case <-p.wake:
		case <-expired:
		}
		if timer != nil {
			timer.Stop()
			timer, expired = nil, nil
		}
		send, fail, wait, closed := p.takeQueue()
		for _, e := range send {
			e.future = p.apply(e.entry)
			p.sent <- e
		}
		for _, e := range fail {
			p.sent <- e
		}
		p.endFeeding()
		if closed {
			return
		}
		if wait > 0 {
			timer = time.NewTimer(wait)
			expired = timer.C
		}
	}
}

// takeQueue takes the entries for raft and those that have waited too long. wait is how long the first of the others may still wait.
func (p *Proposer) takeQueue() (send, fail []proposal, wait time.Duration, closed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	all := p.queue
	switch {
	case p.closed:
		p.queue, p.bytes, p.feeding = nil, 0, true
		p.inFlight += len(all)
		return nil, all, 0, true
	case p.leading:
		p.queue, p.bytes, p.feeding = nil, 0, len(all) > 0
		p.inFlight += len(all)
		p.appended += uint64(len(all))
		return all, nil, 0, false
	}
	now := time.Now()
	isLate := func(e proposal) bool { return e.forwarded || now.Sub(e.since) >= p.timeout }
	if slices.ContainsFunc(all, isLate) {
		p.queue = nil
		for _, e := range all {
			if isLate(e) {
				fail = append(fail, e)
				p.bytes -= len(e.entry)
			} else {
				p.queue = append(p.queue, e)
			}
		}
	}
	p.inFlight += len(fail)
	if len(p.queue) > 0 {
		wait = p.timeout - now.Sub(p.queue[0].since)
		if p.stream != nil {
			p.stream.wakeSender()
		}
	}
	return nil, fail, wait, false
}

func (p *Proposer) endFeeding() {
	p.mu.Lock()
	p.feeding = false
	p.mu.Unlock()
}

// report is the goroutine that reports the outcomes.
func (p *Proposer) report() {
	for e := range p.sent {
		var err error
		switch {
		case e.future != nil:
			err = p.awaitOutcome(e.future)
		case p.isClosed():
			err = ErrClosed
		default:
			err = p.explain(ErrNoLeader)
		}
		p.mu.Lock()
		p.inFlight--
		p.mu.Unlock()
		e.finish(err)
	}
}

// Counts returns how many entries went to raft here, and how many to the leader.
func (p *Proposer) Counts() (appended, forwarded uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.appended, p.forwarded
}

func (p *Proposer) isClosed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.closed
}

func (p *Proposer) awaitOutcome(f raft.ApplyFuture) error {
	err := f.Error()
	if err == nil {
		err, _ = f.Response().(error)
		return err
	}
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipLost), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return p.explain(fmt.Errorf("%w (%w)", ErrNoLeader, err))
	case errors.Is(err, raft.ErrRaftShutdown):
		return ErrClosed
	}
	return p.explain(err)
}

// attachStream makes a stream take the entries from the queue. It returns false if this host leads itself, or stops.
func (p *Proposer) attachStream(s *LeaderStream) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.leading || p.closed {
		return false
	}
	p.stream = s
	s.wakeSender()
	return true
}

// detachStream ends that: entries wait in the queue again. If entries are in flight on the stream, they are about to fail, and those that
// wait behind them must fail too, because entries make sense in order only. detachStream then returns the waiting ones. The caller holds
// the stream's mu.
func (p *Proposer) detachStream(s *LeaderStream, inFlight bool) (behind []proposal) {
	p.mu.Lock()
	if p.stream == s {
		p.stream = nil
		if inFlight {
			behind, p.queue, p.bytes = p.queue, nil, 0
		}
	}
	p.mu.Unlock()
	p.wakeFeeder()
	return behind
}

// takeForStream takes the next entries for a stream: at least one if there is any, and at most so many entries or bytes.
func (p *Proposer) takeForStream(s *LeaderStream, entries, bytes int) []proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stream != s || p.closed {
		return nil
	}
	n, size := 0, 0
	for n < len(p.queue) && n < entries {
		if p.queue[n].forwarded { // from the time when this host led: feed is about to fail it
			p.wakeFeeder()
			break
		}
		if size += len(p.queue[n].entry); n > 0 && size > bytes {
			break
		}
		p.bytes -= len(p.queue[n].entry)
		n++
	}
	p.forwarded += uint64(n)
	batch := p.queue[:n:n]
	if p.queue = p.queue[n:]; len(p.queue) == 0 {
		p.queue = nil
	}
	return batch
}

// WakeStream makes the stream to the leader, if there is one, look for something to send.
func (p *Proposer) WakeStream() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stream != nil {
		p.stream.wakeSender()
	}
}
