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

// TransportTimeout is the usual time within which a message of raft must be answered.
const TransportTimeout = 3 * time.Second

// transportPool is the number of idle connections to each host.
const transportPool = 3

// Transport is raft's transport. Every message of raft passes through it, in both directions, so
// most corrections are made here. It takes requests once Start has given it to a raft.
type Transport struct {
	*raft.NetworkTransport
	config  TransportConfig
	appends *wire.AppendLayer
	book    *AddressBook

	// VoteAnswered, if not nil, gets the answer to each request for a vote. It must be set before
	// raft starts.
	OnVoteResponse func(voter raft.ServerID, term uint64, granted bool)
	// CommitSent is told of each message that commits its own entries (deciding_voter.go); nil:
	// none does. It must be set before raft starts.
	OnCommitSent func(to raft.ServerID, index, term uint64)

	log             *logStore
	pipelines       pipelineSet
	missedHeartbeat atomic.Pointer[heartbeat] // the last one that raft was too busy to answer
	// the last contact before an election; nil: no vote was asked for since a leader was heard
	contactBeforeVotes atomic.Pointer[time.Time]

	isContradicted atomic.Bool // see ErrContradiction
	appliedBefore  uint64      // the last entry of the log that an earlier daemon applied

	requests chan raft.RPC // for raft
	// capacity 1: has a value while one goroutine may give requests to raft
	requestTurn chan struct{}
	// capacity 1: has a value while a snapshot is taken or installed; taken before turn
	snapshotTurn chan struct{}
	started      chan struct{}   // closed when the book has the raft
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
	Timeout time.Duration // within which a message must be answered
	Logger  hclog.Logger

	HangTime time.Duration // after which an append counts as hanging
	// after which a snapshot from the leader is given up if nothing more of it arrives
	StallTime time.Duration
	// Disconnect breaks the connections with a host whose snapshot stalls.
	Disconnect func(host raft.ServerID, reason string)
	// Mark is an entry that an earlier daemon of this host applied.
	Mark storage.AppliedMark
	// Contradicted is called once with an ErrContradiction. It must not block.
	OnContradiction func(error)
	// Deschedule lets a simulation delay a goroutine of raft that is making a message, as a busy
	// machine does.
	Deschedule func()
}

// NewTransport returns a transport that accepts connections at once.
func NewTransport(c TransportConfig) *Transport {
	t := &Transport{
		config: c, appends: c.Port.AppendLayer(c.Book.Addresses), book: c.Book, requests: make(chan raft.RPC),
		requestTurn: make(chan struct{}, 1), snapshotTurn: make(chan struct{}, 1), started: make(chan struct{}),
	}
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: c.Book, Stream: c.Port.StreamLayer(c.Book.Addresses), MaxPool: transportPool, Timeout: c.Timeout, Logger: c.Logger,
	})
	t.running, t.stop = context.WithCancel(context.Background())
	return t
}

// start begins to pass requests to a raft that was made with this transport.
func (t *Transport) start(r *raft.Raft) {
	t.book.raft.Store(r)
	close(t.started)
	t.NetworkTransport.SetHeartbeatHandler(t.handleHeartbeat)
	t.goroutines.Go(t.receive)
	t.goroutines.Go(t.acceptPipelines)
}

// raft returns the raft. Its goroutines run a moment before it is known, and wait here.
func (t *Transport) raft() *raft.Raft {
	<-t.started
	return t.book.raft.Load()
}

// header returns the header of this host's requests.
func (t *Transport) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(t.book.Self), Addr: []byte(t.book.Own)}
}

// isLeaderIn reports whether this host leads in a term.
func (t *Transport) isLeaderIn(term uint64) bool {
	current, leads := leaderTerm(t.raft())
	return leads && current == term
}

// pause waits for some time. It reports whether the transport is still open.
func (t *Transport) pause(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-t.running.Done():
		return false
	}
}

// EncodePeer is called by raft for each request and answer that it makes.
func (t *Transport) EncodePeer(id raft.ServerID, address raft.ServerAddress) []byte {
	if t.config.Deschedule != nil {
		t.config.Deschedule()
	}
	return t.NetworkTransport.EncodePeer(id, address)
}

// Consumer returns the requests for raft.
func (t *Transport) Consumer() <-chan raft.RPC { return t.requests }

// Close ends the transport. raft calls it too.
func (t *Transport) Close() error {
	err := errors.Join(t.NetworkTransport.Close(), t.appends.Close())
	t.stop()
	t.goroutines.Wait()
	return err
}

// closeOnStop closes a connection when the transport is closed, unless cancel is called before.
func (t *Transport) closeOnStop(conn io.Closer) (cancel func() bool) {
	return context.AfterFunc(t.running, func() { _ = conn.Close() })
}

// retryStaleConn repeats a call that raft makes only once. When the other host was restarted, the
// pool still has connections from before. Each of them fails once, and an election would be lost
// with it.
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

// isStaleConn reports whether a call has failed because its connection was broken before. raft's
// decoder keeps only the text of an error.
func isStaleConn(err error) bool {
	return err != nil && slices.ContainsFunc([]error{io.EOF, syscall.ECONNRESET, syscall.EPIPE, syscall.ETIMEDOUT}, func(stale error) bool {
		return strings.HasSuffix(err.Error(), stale.Error())
	})
}

// ErrClosed is the error of a call that the end of this host has cut off.
var ErrClosed = errors.New("this host is stopping")

// signal sends to a channel of capacity 1, unless it has a value.
func signal(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
