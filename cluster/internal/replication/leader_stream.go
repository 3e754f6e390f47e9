package replication

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// Limits on the entries and bytes in flight from one host to the leader, and on the entries in one
// message.
const (
	maxInFlight      = 1024
	maxInFlightBytes = 32 << 20
	messageEntries   = 256
)

// LeaderStream is this host's stream to the leader, or to its relay. It sends the EntryRouter's
// entries and the SessionExpirer's renewals in order, up to the in-flight limits, and receives the
// results in the same order.
//
// When the stream ends, all entries without a result fail. The leader may still apply them, and
// lockd resends their commands.
type LeaderStream struct {
	// Term returns this host's Raft term, for use in linearizable read requests. Set this field
	// before calling Run, and only if the leader or relay supports such requests.
	Term func() uint64
	// OnCheckpoint, if not nil, receives each index at which this host should compare its state
	// with the leader's or relay's. It must not block.
	OnCheckpoint func(index uint64)

	router  *EntryRouter
	expirer *SessionExpirer
	full    *atomic.Bool  // the leader's disk is full
	wake    chan struct{} // capacity 1: there may be something to send, or capacity to send it

	mu              sync.Mutex // locked before the mu of the EntryRouter
	inFlight        []proposal // sent but without a result, in order
	bytes           int        // total size of inFlight
	lastCompletedID uint64     // ID of the last entry with a result; inFlight[0] has the next ID

	reads, inFlightReads []ReadDone // see reads.go
	isClosed             bool
}

// NewLeaderStream returns a stream that, once running, sends entries from p and renewals from e.
// The stream keeps *full set to true for as long as the leader reports that its disk is full.
func NewLeaderStream(p *EntryRouter, e *SessionExpirer, full *atomic.Bool) *LeaderStream {
	return &LeaderStream{router: p, expirer: e, full: full, wake: make(chan struct{}, 1)}
}

func (s *LeaderStream) wakeSender() { signal(s.wake) }

// Run serves the stream until it ends. The caller must already have received the leader's Accepted
// message.
func (s *LeaderStream) Run(stream clusterpb.Cluster_ForwardClient) error {
	ctx, cancel := context.WithCancelCause(stream.Context())
	defer cancel(nil)
	if !s.router.attachStream(s) {
		return ErrNoLeader // this host is the leader, or is stopping
	}

	var sender sync.WaitGroup
	sender.Go(func() { cancel(s.send(ctx, stream)) })
	err := s.receive(stream)
	cancel(err)

	s.full.Store(false) // the disk of the next leader may have space
	s.mu.Lock()
	behind := s.router.detachStream(s, len(s.inFlight) > 0)
	s.mu.Unlock()
	sender.Wait()
	s.failReads()
	s.failAll(fmt.Errorf("%w: the connection to the leader ended (%w)", ErrNoLeader, err), behind)
	return err
}

// send sends messages until ctx is done. It may block on the stream's flow control.
func (s *LeaderStream) send(ctx context.Context, stream clusterpb.Cluster_ForwardClient) error {
	for {
		in := s.nextMessage()
		if in == nil {
			select {
			case <-s.wake:
				continue
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		if err := stream.Send(in); err != nil {
			return err // receive reports the underlying error
		}
	}
}

// nextMessage returns the next message to send. It returns nil if there is nothing to send, or if
// the in-flight limits have been reached.
func (s *LeaderStream) nextMessage() *clusterpb.ForwardIn {
	in := &clusterpb.ForwardIn{Batch: s.expirer.takeBatch()}
	for session, stamp := range s.expirer.takeRenewals() {
		in.Renewals = append(in.Renewals, &clusterpb.ForwardRenewal{Session: session, Stamp: stamp})
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	entries := min(maxInFlight-len(s.inFlight), messageEntries)
	if entries > 0 && s.bytes < maxInFlightBytes {
		batch := s.router.takeForStream(s, entries, raftadapter.MessageBytes)
		id := s.lastCompletedID + uint64(len(s.inFlight))
		list := make([]clusterpb.ForwardEntry, len(batch))
		for i, e := range batch {
			id++
			list[i].Id, list[i].Entry = id, e.entry
			in.Entries = append(in.Entries, &list[i])
			s.bytes += len(e.entry)
		}
		s.inFlight = append(s.inFlight, batch...)
	}

	s.addReadRequest(in)
	if len(in.Entries)+len(in.Renewals) == 0 && in.Batch == nil && in.Read == nil {
		return nil
	}
	return in
}

// receive handles the leader's responses until the stream ends.
func (s *LeaderStream) receive(stream clusterpb.Cluster_ForwardClient) error {
	for {
		out, err := stream.Recv()
		if err != nil {
			return err
		}
		if err := s.handleResponse(out); err != nil {
			return err
		}
	}
}

// handleResponse processes one response from the leader, and completes the entries and reads that
// it covers.
func (s *LeaderStream) handleResponse(out *clusterpb.ForwardOut) error {
	s.full.Store(out.Full)
	s.router.leaderIndex.Store(max(out.Index, s.router.LeaderIndex()))
	s.expirer.addReceipts(out.Receipts)
	if out.Checkpoint != 0 && s.OnCheckpoint != nil {
		s.OnCheckpoint(out.Checkpoint)
	}
	if out.Read != nil {
		s.finishReads(out.Read)
	}

	s.mu.Lock()
	n := int64(out.Answered - s.lastCompletedID)
	if n < 0 || n > int64(len(s.inFlight)) {
		defer s.mu.Unlock()
		return fmt.Errorf("the leader answered entry %d, but only %d to %d are in flight",
			out.Answered, s.lastCompletedID+1, s.lastCompletedID+uint64(len(s.inFlight)))
	}

	first := s.lastCompletedID + 1
	done := s.inFlight[:n:n]
	s.inFlight = s.inFlight[n:]
	s.lastCompletedID = out.Answered
	for _, e := range done {
		s.bytes -= len(e.entry)
	}
	s.mu.Unlock()
	if n > 0 {
		s.wakeSender()
	}

	failed := out.Failed
	for i, e := range done {
		var err error
		if len(failed) > 0 && failed[0].Id == first+uint64(i) {
			err = decodeError(failed[0].Error)
			failed = failed[1:]
		}
		e.finish(err)
	}
	return nil
}

// failAll fails all in-flight entries, and then the given entries, which were queued behind them.
func (s *LeaderStream) failAll(err error, behind []proposal) {
	s.mu.Lock()
	all := append(s.inFlight, behind...)
	s.inFlight, s.bytes = nil, 0
	s.mu.Unlock()
	if s.router.isClosed() {
		err = ErrClosed
	}
	for _, e := range all {
		e.finish(err)
	}
}
