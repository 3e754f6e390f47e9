package raftadapter

import (
	"context"
	"errors"
	"io"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/wire"
)

// TransportTimeout is the usual time within which a message of raft must be answered.
const TransportTimeout = 3 * time.Second

// transportPool is the number of idle connections to each host.
const transportPool = 3

// Transport is raft's transport. It stands between raft and the network for two reasons:
//
//   - raft trusts its peers. It panics on a configuration that it cannot decode, and takes over any term, even the last possible one. So
//     Transport checks every request and every answer of another host first (validation.go).
//   - A leader whose disk hangs can commit nothing, but raft would continue to send heartbeats. Transport then sends nothing, so that the
//     others elect another leader.
//
// It also works around faults of raft in votes (vote.go), heartbeats and long messages (append_entries.go). Most entries go by a
// pipeline of its own (pipeline.go), while the leader still stores them (early_entries.go).
type Transport struct {
	*raft.NetworkTransport
	appends   *wire.AppendLayer
	book      *AddressBook
	timeout   time.Duration
	diskHangs func() bool

	// VoteAnswered, if not nil, gets the answer to each request for a vote. It must be set before raft starts.
	VoteAnswered func(voter raft.ServerID, term uint64, granted bool)
	// CommitSent is told of each message that commits its own entries (deciding_voter.go); nil: none does. It must be set before raft starts.
	CommitSent func(to raft.ServerID, index, term uint64)

	appendGate appendGate
	pipelines  pipelineSet

	requests chan raft.RPC   // for raft
	turn     chan struct{}   // capacity 1: has a value while a request of another host goes to raft, or while the RelayedLog uses raft
	running  context.Context // done when the transport is closed
	stop     context.CancelFunc
	ended    sync.WaitGroup
}

var (
	_ raft.Transport   = (*Transport)(nil)
	_ raft.WithPreVote = (*Transport)(nil)
)

// TransportConfig is the configuration of a Transport. All fields are required.
type TransportConfig struct {
	Port      *wire.Port
	Book      *AddressBook
	Timeout   time.Duration // within which a message must be answered
	DiskHangs func() bool   // reports whether this host's disk hangs; must be quick
	Logger    hclog.Logger
}

// NewTransport returns a transport that receives requests at once.
func NewTransport(c TransportConfig) *Transport {
	t := &Transport{
		appends: c.Port.AppendLayer(), book: c.Book, timeout: c.Timeout, diskHangs: c.DiskHangs,
		requests: make(chan raft.RPC), turn: make(chan struct{}, 1),
	}
	t.NetworkTransport = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		ServerAddressProvider: c.Book, Stream: c.Port.StreamLayer(), MaxPool: transportPool, Timeout: c.Timeout, Logger: c.Logger,
	})
	t.running, t.stop = context.WithCancel(context.Background())
	t.ended.Go(t.receive)
	t.ended.Go(t.acceptPipelines)
	return t
}

// receive is the goroutine that checks requests and passes them to raft.
func (t *Transport) receive() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			err := t.validateRequest(rpc.Command)
			if err == nil {
				err = t.nameCandidate(rpc.Command)
			}
			if err != nil {
				rpc.Respond(nil, err)
				continue
			}
			if r, is := rpc.Command.(*raft.AppendEntriesRequest); is {
				rpc.Command = limitCommit(r)
			}
			t.passToRaft(rpc)
		case <-t.running.Done():
			return
		}
	}
}

func (t *Transport) passToRaft(rpc raft.RPC) {
	t.turn <- struct{}{} // every turn ends when the transport is closed
	defer func() { <-t.turn }()
	select {
	case t.requests <- rpc:
	case <-t.running.Done():
	}
}

// InjectRequest gives raft a request that this host makes itself. It reports whether raft answered within the given time; raft may be busy
// with its disk.
func (t *Transport) InjectRequest(command any, within time.Duration) bool {
	late := time.After(within)
	answer := make(chan raft.RPCResponse, 1)
	select {
	case t.requests <- raft.RPC{Command: command, RespChan: answer}:
	case <-late:
		return false
	case <-t.running.Done():
		return false
	}
	select {
	case <-answer:
		return true
	case <-late:
	case <-t.running.Done():
	}
	return false
}

// Consumer returns the requests for raft.
func (t *Transport) Consumer() <-chan raft.RPC { return t.requests }

// Close ends the transport. raft calls it too.
func (t *Transport) Close() error {
	err := errors.Join(t.NetworkTransport.Close(), t.appends.Close())
	t.stop()
	t.ended.Wait()
	return err
}

// closeAtStop closes a connection when the transport is closed, unless cancel is called before.
func (t *Transport) closeAtStop(conn io.Closer) (cancel func() bool) {
	return context.AfterFunc(t.running, func() { _ = conn.Close() })
}

// SetHeartbeatHandler sets raft's function for heartbeats. They do not pass through Consumer, since raft's main goroutine may be busy with
// its disk.
//
// But raft (v1.8.0) changes term and role for a heartbeat while its main goroutine runs:
//
//   - If that goroutine votes in a later term at the same time, the host falls back to the earlier term and follows its leader. An entry that
//     this leader then commits with the host's help is lost under the next leader.
//   - If it waits for work as the leader, it appends the next proposal with the term of the new leader. It later takes that entry for the one
//     that the new leader has at this index, and applies it: its state differs from that of the others for good.
//
// So a heartbeat that changes term or role goes through the main goroutine. The exception is a leader in an append, whose disk may hang. It
// steps down at once: the entries have their term already, and raft reads its role again after the append.
func (t *Transport) SetHeartbeatHandler(handle func(raft.RPC)) {
	t.NetworkTransport.SetHeartbeatHandler(func(rpc raft.RPC) {
		if err := t.validateRequest(rpc.Command); err != nil {
			rpc.Respond(nil, err)
			return
		}
		if r, is := rpc.Command.(*raft.AppendEntriesRequest); !is || !t.book.changesTerm(r.Term) {
			handle(rpc)
		} else if !t.book.isLeader() || !t.appendGate.runInAppend(func() { handle(rpc) }) {
			t.passToRaft(rpc)
		}
	})
}

// RequestVote asks another host for its vote. It names this host by its ID (vote.go). raft takes over the term of the answer.
func (t *Transport) RequestVote(id raft.ServerID, at raft.ServerAddress, req *raft.RequestVoteRequest,
	resp *raft.RequestVoteResponse) error {
	defer func() {
		if t.VoteAnswered != nil {
			t.VoteAnswered(id, req.Term, resp.Granted)
		}
	}()
	named := *req // a copy, since raft reads req meanwhile
	named.Addr = req.ID
	if err := retryStaleConn(func() error { return t.NetworkTransport.RequestVote(id, at, &named, resp) }); err != nil {
		return err
	}
	return t.checkTerm(resp.Term)
}

// RequestPreVote asks another host whether it would give its vote.
func (t *Transport) RequestPreVote(id raft.ServerID, at raft.ServerAddress, req *raft.RequestPreVoteRequest,
	resp *raft.RequestPreVoteResponse) error {
	if err := retryStaleConn(func() error { return t.NetworkTransport.RequestPreVote(id, at, req, resp) }); err != nil {
		return err
	}
	return t.checkTerm(resp.Term)
}

// TimeoutNow makes another host start an election, to transfer the leadership to it.
func (t *Transport) TimeoutNow(id raft.ServerID, at raft.ServerAddress, req *raft.TimeoutNowRequest, resp *raft.TimeoutNowResponse) error {
	return retryStaleConn(func() error { return t.NetworkTransport.TimeoutNow(id, at, req, resp) })
}

// retryStaleConn repeats a call that raft makes only once. When the other host was restarted, the pool still has connections from before.
// Each of them fails once, and an election would be lost with it.
func retryStaleConn(call func() error) error {
	err := call()
	for range transportPool {
		if !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) && !errors.Is(err, syscall.EPIPE) {
			break
		}
		err = call()
	}
	return err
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
