package raftadapter

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// This file gives requests to raft. raft handles all of them in its main goroutine, one after the
// other. A goroutine must have the turn to give it one, so a request can depend on what raft has
// done before.

// receive is the goroutine that checks the requests of other hosts and passes them to raft.
func (t *Transport) receive() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if err := t.validateRequest(rpc.Command); err != nil {
				rpc.Respond(nil, err)
			} else if req, is := rpc.Command.(*raft.InstallSnapshotRequest); is {
				// it ends with its connection
				go func() { rpc.Respond(t.receiveSnapshot(req, rpc.Reader)) }()
			} else if err := t.passToRaft(t.running, rpc); err != nil {
				rpc.Respond(nil, err)
			}
		case <-t.running.Done():
			return
		}
	}
}

// passToRaft gives raft a valid request, with its corrections. After an error raft has not got it.
func (t *Transport) passToRaft(ctx context.Context, rpc raft.RPC) error {
	if err := takeTurn(ctx, t.requestTurn); err != nil {
		return err
	}
	defer func() { <-t.requestTurn }()
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if err := t.checkHistory(r); err != nil {
			return err
		}
		if len(r.ID) > 0 && r.Term >= t.raft().CurrentTerm() {
			t.contactBeforeVotes.Store(nil)
		}
		rpc.Command = skipCommitted(limitCommit(r), t.raft().AppliedIndex())
	case *raft.RequestVoteRequest:
		t.correctVoteRequest(r)
	case *raft.RequestPreVoteRequest:
		t.correctPreVoteRequest(r)
	case *raft.TimeoutNowRequest:
		if err := t.checkTransfer(r); err != nil {
			return err
		}
	}
	return t.send(ctx, rpc)
}

// takeTurn sends to a channel of capacity 1. The caller must receive from it afterwards.
func takeTurn(ctx context.Context, turn chan<- struct{}) error {
	select {
	case turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ErrClosed
	}
}

// send gives raft a request as it is. The caller has the turn.
func (t *Transport) send(ctx context.Context, rpc raft.RPC) error {
	select {
	case t.requests <- rpc:
		return nil
	case <-ctx.Done():
		return ErrClosed
	}
}

// call gives raft a request by send or passToRaft, and waits for the answer. After ErrClosed raft
// may still use the request.
func call(ctx context.Context, give func(context.Context, raft.RPC) error, rpc raft.RPC) (response any, err error) {
	answer := make(chan raft.RPCResponse, 1)
	rpc.RespChan = answer
	if err := give(ctx, rpc); err != nil {
		return nil, err
	}
	select {
	case a := <-answer:
		return a.Response, a.Error
	case <-ctx.Done():
		return nil, ErrClosed
	}
}

// InjectRequest gives raft a request and returns the answer. The error is ErrClosed if there is
// none within the given time; raft may be busy with its disk.
func (t *Transport) InjectRequest(command any, within time.Duration) (response any, err error) {
	ctx, cancel := context.WithTimeout(t.running, within)
	defer cancel()
	return call(ctx, t.passToRaft, raft.RPC{Command: command})
}

// withIdleRaft calls f when raft is done with all requests. While f runs, raft gets no requests but
// those that f sends.
func (t *Transport) withIdleRaft(f func() error) error {
	if err := takeTurn(t.running, t.requestTurn); err != nil {
		return err
	}
	defer func() { <-t.requestTurn }()
	// raft ignores a request of term 0. Its answer shows that raft is done with the request before.
	if _, err := call(t.running, t.send, raft.RPC{Command: emptyRequest(0)}); err != nil {
		return err
	}
	return f()
}

// emptyRequest returns a request that makes raft a follower without a leader, in this term.
func emptyRequest(term uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term}
}

var errNotAccepted = errors.New("this host's raft has refused the request")

// checkAccepted returns an error unless an answer says that raft has accepted entries or a
// snapshot.
func checkAccepted(response any, err error) error {
	switch r := response.(type) {
	case *raft.AppendEntriesResponse:
		if r.Success {
			return err
		}
	case *raft.InstallSnapshotResponse:
		if r.Success {
			return err
		}
	}
	return cmp.Or(err, errNotAccepted)
}
