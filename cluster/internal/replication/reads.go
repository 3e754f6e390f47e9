package replication

import (
	"errors"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
)

// This file carries the read index requests of linearizable reads to the leader, and the responses
// back. A stream has at most one request in flight. All reads that start meanwhile share the next
// one.

// ReadDone is a callback that receives the log index that a linearizable read must wait for. That
// index covers every entry that any host had applied when the read started. The callback must
// return quickly.
type ReadDone func(index uint64, err error)

// ErrNoReadIndex means that a linearizable read must go through the log instead: there is no
// leader, or the leader has just been elected.
var ErrNoReadIndex = errors.New("no leader has confirmed the current log position")

// RequestReadIndex asks the leader for the log index that a linearizable read must wait for. The
// callback receives the result, possibly before RequestReadIndex returns.
func (r *EntryRouter) RequestReadIndex(done ReadDone) {
	r.mu.Lock()
	s := r.stream
	r.mu.Unlock()
	if s == nil || !s.addRead(done) {
		done(0, ErrNoReadIndex)
	}
}

func (s *LeaderStream) addRead(done ReadDone) (isAdded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.Term == nil || s.isClosed || len(s.reads) >= maxWaiting {
		return false
	}
	s.reads = append(s.reads, done)
	if len(s.inFlightReads) == 0 {
		s.wakeSender()
	}
	return true
}

// addReadRequest adds a read index request to the given message, if reads are waiting and no
// request is in flight. The caller must hold s.mu.
func (s *LeaderStream) addReadRequest(in *clusterpb.ForwardIn) {
	if len(s.inFlightReads) == 0 && len(s.reads) > 0 {
		s.inFlightReads, s.reads = s.reads, nil
		in.Read = &clusterpb.ReadQuestion{Term: s.Term()}
	}
}

// finishReads passes the leader's response to the reads in flight. A nil response fails them.
func (s *LeaderStream) finishReads(answer *clusterpb.ReadAnswer) {
	s.mu.Lock()
	asked := s.inFlightReads
	s.inFlightReads = nil
	if len(s.reads) > 0 {
		s.wakeSender()
	}
	s.mu.Unlock()
	var err error
	if !answer.GetIsKnown() {
		err = ErrNoReadIndex
	}
	for _, done := range asked {
		done(answer.GetIndex(), err)
	}
}

// failReads fails all reads of a stream that has ended.
func (s *LeaderStream) failReads() {
	s.mu.Lock()
	s.inFlightReads = append(s.inFlightReads, s.reads...)
	s.reads = nil
	s.isClosed = true
	s.mu.Unlock()
	s.finishReads(nil)
}

// queueReadResponse queues the result of a follower's read index request for sending.
func (f *FollowerStream) queueReadResponse(index uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.readResponse = &clusterpb.ReadAnswer{Index: index, IsKnown: err == nil}
	signal(f.wake)
}
