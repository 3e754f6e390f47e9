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

// FollowerStream is the leader's end of the stream of a follower. It proposes the follower's
// entries like this host's own, but they never wait for another leader. A relay has one for each of
// its followers too, and there entries do wait.
type FollowerStream struct {
	stream  clusterpb.Cluster_ForwardServer
	propose func(entry []byte, done func(error)) error
	read    func(term uint64, done ReadDone)
	expirer *SessionExpirer
	index   func() uint64
	isFull  func() bool
	level   func() uint32

	hasReportedFull bool          // the follower knows that the disk is full; used by Send only
	wake            chan struct{} // capacity 1: the first of answers has arrived, or a receipt
	slots           chan struct{} // has a value for each of answers; capacity maxInFlight

	mu           sync.Mutex
	sent         uint64                      // ID of the last entry whose answer was sent
	results      []entryResult               // to the entries after it
	receipts     []*clusterpb.RenewalReceipt // not sent yet
	readResponse *clusterpb.ReadAnswer       // likewise
}

// entryResult is the outcome of an entry.
type entryResult struct {
	arrived bool
	err     *clusterpb.Error // nil: the entry was applied
}

// FollowerStreamConfig has what a FollowerStream needs of the leader.
type FollowerStreamConfig struct {
	Propose func(entry []byte, done func(error)) error // as EntryRouter.ProposeAsLeader
	Read    func(term uint64, done ReadDone)           // answers the follower, which is in that term
	Expirer *SessionExpirer
	Index   func() uint64 // returns the index of the leader's state, as far as it is known
	IsFull  func() bool   // reports whether the leader's disk is full
	Level   func() uint32 // returns the format level of the cluster
}

// NewFollowerStream returns the leader's end of a stream. The follower knows whether the leader's
// disk is full.
func NewFollowerStream(stream clusterpb.Cluster_ForwardServer, full bool, c FollowerStreamConfig) *FollowerStream {
	return &FollowerStream{
		stream: stream, propose: c.Propose, read: c.Read, expirer: c.Expirer, index: c.Index, isFull: c.IsFull, level: c.Level, hasReportedFull: full,
		wake: make(chan struct{}, 1), slots: make(chan struct{}, maxInFlight),
	}
}

// ErrNotLeading is the status that ends a follower's stream when this host does not lead.
var ErrNotLeading = status.Error(codes.FailedPrecondition, "this host is not the leader")

// Receive proposes what arrives, until the stream ends or breaks the protocol, or the leadership is
// over.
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
				return status.Errorf(codes.InvalidArgument, "entry %d comes where %d should", e.GetId(), id)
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

// setResult notes the outcome of an entry.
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

// queueReceipt queues a receipt for the follower, unless the follower has not read many earlier
// ones.
func (f *FollowerStream) queueReceipt(r expiry.Receipt) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.receipts) < maxInFlight {
		f.receipts = append(f.receipts, &clusterpb.RenewalReceipt{Run: r.Batch.TrackerID, Count: r.Batch.Count, Index: r.Index})
	}
	signal(f.wake)
}

// fullUpdatePeriod is how often a follower that knows of a full disk hears whether it still is.
// Such a follower sends fewer entries, whose answers would tell it.
const fullUpdatePeriod = time.Second

// Send sends answers in order, as many at a time as have arrived.
func (f *FollowerStream) Send() error {
	for {
		var update <-chan time.Time
		if f.hasReportedFull {
			update = time.After(fullUpdatePeriod)
		}
		select {
		case <-f.wake:
		case <-update:
		case <-f.stream.Context().Done():
			return f.stream.Context().Err()
		}
		out := f.takeResults()
		f.hasReportedFull = f.isFull()
		out.Full, out.Index = f.hasReportedFull, f.index()
		if err := f.stream.Send(out); err != nil {
			return err
		}
	}
}

// takeResults takes the answers that have arrived, up to the first gap.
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
