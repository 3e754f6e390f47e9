package replication

import (
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd/expiry"
	"github.com/lockfs/lockfs/lockd/state"
)

// FollowerStream is the receiving end of the stream on which a follower forwards its entries. It
// runs on the leader or on a relay.
//
// On the leader, forwarded entries fail if leadership is lost. On a relay, they are passed on
// toward the leader, and wait if there is currently none.
type FollowerStream struct {
	// Checkpoint, if not nil, returns the index at which the follower should compare its state, and
	// a channel that is closed when there is a new one. Set this field before calling Send.
	Checkpoint func() (index uint64, changed <-chan struct{})

	stream  clusterpb.Cluster_ForwardServer
	propose func(entry []byte, done func(error)) error
	read    func(term uint64, done ReadDone)
	expirer *SessionExpirer
	index   func() uint64
	isFull  func() bool
	level   func() uint32

	// hasReportedFull is true if the follower has been told that the leader's disk is full. Only
	// Send uses it.
	hasReportedFull bool
	wake            chan struct{} // capacity 1: there is a result, receipt or read response to send
	slots           chan struct{} // semaphore that limits results to maxInFlight

	mu           sync.Mutex
	sent         uint64                      // ID of the last entry whose result was sent
	results      []entryResult               // for the entries after sent
	receipts     []*clusterpb.RenewalReceipt // not sent yet
	readResponse *clusterpb.ReadAnswer       // not sent yet
}

// entryResult is the result of one forwarded entry, or a placeholder until it arrives.
type entryResult struct {
	arrived bool
	err     *clusterpb.Error // nil: the entry was applied
}

// FollowerStreamConfig holds what a FollowerStream needs from the leader or relay that it runs on.
type FollowerStreamConfig struct {
	Propose func(entry []byte, done func(error)) error // see EntryRouter.ProposeAsLeader
	Read    func(term uint64, done ReadDone)           // serves a read; term is the follower's
	Expirer *SessionExpirer
	Index   func() uint64 // returns the index of the leader's state, as far as it is known
	IsFull  func() bool   // reports whether the leader's disk is full
	Level   func() uint32 // returns the format level of the cluster
}

// NewFollowerStream returns the receiving end of a follower's stream. The boolean says whether the
// follower has already been told that the leader's disk is full.
func NewFollowerStream(stream clusterpb.Cluster_ForwardServer, full bool, c FollowerStreamConfig) *FollowerStream {
	return &FollowerStream{
		stream: stream, propose: c.Propose, read: c.Read, expirer: c.Expirer, index: c.Index, isFull: c.IsFull, level: c.Level, hasReportedFull: full,
		wake: make(chan struct{}, 1), slots: make(chan struct{}, maxInFlight),
	}
}

// ErrNotLeading is the gRPC status that ends a follower's stream when this host is not the leader.
var ErrNotLeading = status.Error(codes.FailedPrecondition, "this host is not the leader")

// Receive processes the follower's entries, renewals and reads until the stream ends, the follower
// violates the protocol, or the given channel is closed.
func (f *FollowerStream) Receive(over <-chan struct{}) error {
	sender := f.expirer.addSender(f.queueReceipt)
	defer f.expirer.removeSender(sender)

	id := uint64(0)
	for {
		in, err := f.stream.Recv()
		if err != nil {
			return err
		}

		if in.Read != nil {
			f.read(in.Read.Term, f.queueReadResponse)
		}
		for _, r := range in.Renewals {
			f.expirer.Renew(r.GetSession(), r.GetStamp())
		}
		if in.Batch != nil {
			f.expirer.addBatch(sender, in.Batch)
		}

		for _, e := range in.Entries {
			id++
			if e.GetId() != id {
				return status.Errorf(codes.InvalidArgument, "received entry %d, expected entry %d", e.GetId(), id)
			}
			select {
			case f.slots <- struct{}{}:
			case <-over:
				return ErrNotLeading
			case <-f.stream.Context().Done():
				return f.stream.Context().Err()
			}
			f.proposeEntry(id, e.GetEntry())
		}
	}
}

func (f *FollowerStream) proposeEntry(id uint64, entry []byte) {
	f.mu.Lock()
	f.results = append(f.results, entryResult{})
	f.mu.Unlock()

	err := state.CheckEntry(entry, f.level()) // an invalid entry in the log would stop all hosts
	if err == nil {
		err = f.propose(entry, func(err error) { f.setResult(id, err) })
	}
	if err != nil {
		f.setResult(id, err)
	}
}

// setResult records the result of the entry with the given ID, for Send to deliver in order.
func (f *FollowerStream) setResult(id uint64, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := id - f.sent - 1
	f.results[i].arrived = true
	if err != nil {
		f.results[i].err = EncodeError(err)
	}
	if i == 0 {
		signal(f.wake)
	}
}

// queueReceipt queues a receipt, which acknowledges a batch of the follower's session renewals. It
// drops the receipt if maxInFlight receipts are already waiting to be sent.
func (f *FollowerStream) queueReceipt(r expiry.Receipt) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.receipts) < maxInFlight {
		f.receipts = append(f.receipts, &clusterpb.RenewalReceipt{Run: r.Batch.TrackerID, Count: r.Batch.Count, Index: r.Index})
	}
	signal(f.wake)
}

// fullUpdatePeriod is how often a follower is told whether the leader's disk is still full. That
// information normally arrives with the results of the follower's entries, but a follower sends few
// entries while the disk is full.
const fullUpdatePeriod = time.Second

// Send tells the follower the result of each entry that it forwarded, until the stream ends. It
// sends the results in order, batching all that are ready.
func (f *FollowerStream) Send() error {
	var newCheckpoint <-chan struct{}
	if f.Checkpoint != nil {
		_, newCheckpoint = f.Checkpoint()
	}
	for {
		var checkpoint uint64
		var update <-chan time.Time
		if f.hasReportedFull {
			update = time.After(fullUpdatePeriod)
		}
		select {
		case <-f.wake:
		case <-update:
		case <-newCheckpoint:
			checkpoint, newCheckpoint = f.Checkpoint()
		case <-f.stream.Context().Done():
			return f.stream.Context().Err()
		}

		out := f.takeResults()
		out.Checkpoint = checkpoint
		f.hasReportedFull = f.isFull()
		out.Full, out.Index = f.hasReportedFull, f.index()
		if err := f.stream.Send(out); err != nil {
			return err
		}
	}
}

// takeResults builds the next response to the follower. The response includes any pending
// acknowledgements of session renewals, and any read index. It also includes the results of
// forwarded entries, up to the first entry that has no result yet.
func (f *FollowerStream) takeResults() *clusterpb.ForwardOut {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := &clusterpb.ForwardOut{Receipts: f.receipts, Read: f.readResponse}
	f.receipts, f.readResponse = nil, nil

	for len(f.results) > 0 && f.results[0].arrived {
		f.sent++
		if err := f.results[0].err; err != nil {
			out.Failed = append(out.Failed, &clusterpb.ForwardFailure{Id: f.sent, Error: err})
		}
		f.results = f.results[1:]
		<-f.slots
	}
	out.Answered = f.sent
	if len(f.results) == 0 {
		f.results = nil
	}
	return out
}
