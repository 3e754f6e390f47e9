package raftadapter

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// TransportTimeout is the default timeout for a response to a Raft message.
const TransportTimeout = 3 * time.Second

// transportPool is the maximum number of idle connections kept per host.
const transportPool = 3

// Transport is raft's network transport. Every Raft message passes through it, in both directions,
// so it implements most of our workarounds for the raft library (see README.md). It delivers no
// requests until Start is called.
type Transport struct {
	*raft.NetworkTransport
	config  TransportConfig
	appends *wire.AppendLayer
	book    *AddressBook

	// OnVoteResponse, if not nil, is called with the result of each vote request. It must be set
	// before raft starts.
	OnVoteResponse func(voter raft.ServerID, term uint64, granted bool)
	// OnCommitSent is called for each message that lets a follower commit the enclosed entries as
	// soon as it has stored them (deciding_voter.go). If OnCommitSent is nil, no such messages are
	// sent. The field must be set before raft starts.
	OnCommitSent func(to raft.ServerID, index, term uint64)

	log             *logStore
	writes          writeTimer
	pipelines       pipelineSet
	batching        batchPolicy
	missedHeartbeat atomic.Pointer[heartbeat] // the last heartbeat that raft was too busy to handle
	// contactBeforeVotes is when this host last heard from a leader. Raft's LastContact cannot tell
	// that during an election, because granting a vote updates it too. The field is set on the
	// first vote request, and reset to nil once there is a leader again.
	contactBeforeVotes atomic.Pointer[time.Time]
	// lastLedAt is when this host last got a request while it was the leader. If a request deposes
	// it, raft updates LastContact only after it has stored the new term.
	lastLedAt atomic.Pointer[time.Time]

	isContradicted atomic.Bool // see ErrContradiction
	appliedBefore  uint64      // last index that a previous daemon process applied
	// lastDemand holds the PrevLogEntry and Term of the last message that was rejected to make the
	// leader resend an earlier entry (see demandOverlap). The leader may have compacted that entry,
	// so a repeat of the message must be accepted. The field is guarded by requestTurn.
	lastDemand entryID

	requests chan raft.RPC // consumed by raft
	// requestTurn is a semaphore of capacity 1, held while submitting requests to raft.
	requestTurn chan struct{}
	// snapshotTurn is a semaphore of capacity 1, held while a snapshot is taken or installed. It is
	// acquired before requestTurn.
	snapshotTurn chan struct{}
	started      chan struct{}   // closed once book.raft is set
	running      context.Context // done when the transport is closed
	stop         context.CancelFunc
	goroutines   sync.WaitGroup
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
)

// TransportConfig is the configuration of a Transport. All fields but Mark and Deschedule are
// required.
type TransportConfig struct {
	Port    *wire.Port
	Book    *AddressBook
	Timeout time.Duration // for the response to a message
	Logger  hclog.Logger

	HangTime time.Duration // how long a sync may take before the disk counts as hung
	// StallTime is how long an incoming snapshot may make no progress before it is aborted.
	StallTime time.Duration
	// Disconnect closes the connections to a host. It is called when a snapshot transfer from that
	// host stalls.
	Disconnect func(host raft.ServerID, reason string)
	// Mark identifies a log entry that this host applied before it restarted. If the leader has a
	// different entry at that index, the two logs have diverged.
	Mark storage.AppliedMark
	// OnContradiction is called when this host turns out to have diverged from the cluster. It
	// receives the reason, is called at most once, and must not block.
	OnContradiction func(error)
	// Deschedule is called whenever raft builds a message. A simulation uses it to delay the
	// calling goroutine, as a busy machine would.
	Deschedule func()
}

// NewTransport returns a transport, which starts accepting connections immediately.
func NewTransport(c TransportConfig) *Transport {
	t := &Transport{
		config: c, appends: c.Port.AppendLayer(c.Book.Addresses), book: c.Book, requests: make(chan raft.RPC),
		requestTurn: make(chan struct{}, 1), snapshotTurn: make(chan struct{}, 1), started: make(chan struct{}),
	}
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: c.Book, Stream: c.Port.StreamLayer(c.Book.Addresses), MaxPool: transportPool, Timeout: c.Timeout, Logger: c.Logger,
	})
	t.writes.hangTime = c.HangTime
	t.running, t.stop = context.WithCancel(context.Background())
	return t
}

// start starts passing requests to r, which must have been created with this transport.
func (t *Transport) start(r *raft.Raft) {
	t.book.raft.Store(r)
	close(t.started)
	t.NetworkTransport.SetHeartbeatHandler(t.handleHeartbeat)
	t.goroutines.Go(t.receive)
	t.goroutines.Go(t.acceptPipelines)
}

// raft returns the raft instance. The library starts its goroutines before NewRaft returns, so they
// may block here briefly until Transport.start is called.
func (t *Transport) raft() *raft.Raft {
	<-t.started
	return t.book.raft.Load()
}

// header returns the header of this host's requests.
func (t *Transport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.book.Self), Addr: []byte(t.book.Own)}
}

// isLeaderIn reports whether this host is currently the leader in the given term.
func (t *Transport) isLeaderIn(term uint64) bool {
	current, leads := leaderTerm(t.raft())
	return leads && current == term
}

// pause sleeps for d. It returns false early if the transport is closed.
func (t *Transport) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-t.running.Done():
		return false
	}
}

// EncodePeer implements raft.Transport. Raft calls it while building every request and response, so
// a simulation can delay any message here (see TransportConfig.Deschedule).
func (t *Transport) EncodePeer(id raft.ServerID, address raft.ServerAddress) []byte {
	if t.config.Deschedule != nil {
		t.config.Deschedule()
	}
	return t.NetworkTransport.EncodePeer(id, address)
}

// Consumer returns the channel from which raft reads incoming requests.
func (t *Transport) Consumer() <-chan raft.RPC { return t.requests }

// Close shuts down the transport. It may be called more than once, since raft calls it too.
func (t *Transport) Close() error {
	err := errors.Join(t.NetworkTransport.Close(), t.appends.Close())
	t.stop()
	t.goroutines.Wait()
	return err
}

// closeOnStop arranges for conn to be closed when the transport closes, unless the returned
// function is called first.
func (t *Transport) closeOnStop(conn io.Closer) (cancel func() bool) {
	return context.AfterFunc(t.running, func() { _ = conn.Close() })
}

// retryStaleConn runs an RPC that raft itself would not retry, and repeats it if it failed on a
// stale pooled connection. After the other host restarts, the pool still holds connections to its
// previous daemon. Each of them fails once, which could cost this host an election.
func retryStaleConn(call func() error) error {
	err := call()
	for range transportPool {
		if !isStaleConn(err) {
			break
		}
		err = call()
	}
	return err
}

// isStaleConn reports whether a call failed because its pooled connection was already broken. It
// matches on the error text, because raft's decoder does not wrap errors.
func isStaleConn(err error) bool {
	return err != nil && slices.ContainsFunc([]error{io.EOF, syscall.ECONNRESET, syscall.EPIPE, syscall.ETIMEDOUT}, func(stale error) bool {
		return strings.HasSuffix(err.Error(), stale.Error())
	})
}

// ErrClosed is returned by a call that was interrupted because this host is shutting down.
var ErrClosed = errors.New("this host is stopping")

// signal does a non-blocking send on a channel of capacity 1.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
