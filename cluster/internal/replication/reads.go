package replication

import (
	"errors"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
)

// This file carries the question of a linearizable read to the leader, and its answer back. A
// stream has one question in flight. The reads that begin meanwhile share the next one.

// ReadDone gets an entry that is not before any entry that a host had applied when the read began.
// It must be quick.
type ReadDone func(index uint64, err error)

// ErrNoReadIndex says that a read must go through the log: there is no leader, it has just been
// elected, or it or a relay runs an older program.
var ErrNoReadIndex = errors.New("no leader has confirmed the current log position")

// RequestReadIndex asks the leader for the index of a read. done may be called at once.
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

// addReadRequest adds the question to a message, if one is due. The caller holds mu.
func (s *LeaderStream) addReadRequest(in *clusterpb.ForwardIn) {
	if len(s.inFlightReads) == 0 && len(s.reads) > 0 {
		s.inFlightReads, s.reads = s.reads, nil
		in.Read = &clusterpb.ReadQuestion{Term: s.Term()}
	}
}

// finishReads passes the answer on to the reads that were asked for.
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
	s.inFlightReads, s.reads, s.isClosed = append(s.inFlightReads, s.reads...), nil, true
	s.mu.Unlock()
	s.finishReads(nil)
}

// queueReadResponse is the ReadDone of a follower's question.
func (f *FollowerStream) queueReadResponse(index uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.readResponse = &clusterpb.ReadAnswer{Index: index, IsKnown: err == nil}
	signal(f.wake)
}
