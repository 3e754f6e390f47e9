package raftadapter

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// This file passes requests to raft, which handles them one at a time in its main goroutine. A
// goroutine must hold Transport.requestTurn to submit a request, so it can check raft's state first
// without another request being submitted in between.

// receive is the goroutine that validates requests from other hosts and passes them to raft.
func (t *Transport) receive() {
	for {
		select {
		case rpc := <-t.NetworkTransport.Consumer():
			if err := t.validateRequest(rpc.Command); err != nil {
				rpc.Respond(nil, err)
			} else if req, is := rpc.Command.(*raft.InstallSnapshotRequest); is {
				// This goroutine exits when its connection closes, at the latest.
				go func() { rpc.Respond(t.receiveSnapshot(req, rpc.Reader)) }()
			} else if err := t.passToRaft(t.running, rpc); err != nil {
				rpc.Respond(nil, err)
			}
		case <-t.running.Done():
			return
		}
	}
}

// passToRaft applies this package's corrections to a validated request, and submits it to raft. If
// it returns an error, raft has not received the request.
func (t *Transport) passToRaft(ctx context.Context, rpc raft.RPC) error {
	if err := takeTurn(ctx, t.requestTurn); err != nil {
		return err
	}
	defer func() { <-t.requestTurn }()

	if t.raft().State() == raft.Leader {
		t.lastLedAt.Store(new(time.Now()))
	}
	switch r := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		if err := t.checkHistory(r); err != nil {
			return err
		}
		if len(r.ID) > 0 && r.Term >= t.raft().CurrentTerm() {
			t.contactBeforeVotes.Store(nil)
		}
		rpc.Command = skipCommitted(limitCommit(t.demandOverlap(r)), t.raft().AppliedIndex())
	case *raft.RequestVoteRequest:
		t.correctVoteRequest(r)
	case *raft.RequestPreVoteRequest:
		if err := t.correctPreVoteRequest(r); err != nil {
			return err
		}
	case *raft.TimeoutNowRequest:
		if err := t.checkTransfer(r); err != nil {
			return err
		}
	}

	return t.send(ctx, rpc)
}

// takeTurn acquires a semaphore, which is a channel of capacity 1, or returns ErrClosed if ctx is
// done first. The caller releases the semaphore by receiving from the channel.
func takeTurn(ctx context.Context, turn chan<- struct{}) error {
	select {
	case turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ErrClosed
	}
}

// send submits a request to raft unmodified. The caller must hold t.requestTurn.
func (t *Transport) send(ctx context.Context, rpc raft.RPC) error {
	select {
	case t.requests <- rpc:
		return nil
	case <-ctx.Done():
		return ErrClosed
	}
}

// call submits a request to raft and waits for the response. It submits the request with the given
// function, which is Transport.send or Transport.passToRaft. If the error is ErrClosed, raft may
// still be using the request.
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

// InjectRequest submits a locally created request to raft and returns the response. It returns
// ErrClosed if raft does not respond within the given time, for example because it is blocked on
// the disk.
func (t *Transport) InjectRequest(command any, within time.Duration) (response any, err error) {
	ctx, cancel := context.WithTimeout(t.running, within)
	defer cancel()
	return call(ctx, t.passToRaft, raft.RPC{Command: command})
}

// withIdleRaft waits until raft has finished all submitted requests, and then calls f. While f
// runs, raft receives only the requests that f sends.
func (t *Transport) withIdleRaft(f func() error) error {
	if err := takeTurn(t.running, t.requestTurn); err != nil {
		return err
	}
	defer func() { <-t.requestTurn }()
	// Raft ignores a request with term 0, but its response proves that the previous request is
	// done.
	if _, err := call(t.running, t.send, raft.RPC{Command: emptyRequest(0)}); err != nil {
		return err
	}
	return f()
}

// emptyRequest returns an AppendEntries request with a term but no sender or entries. It serves to
// make this host a follower in that term, with no known leader. A leader steps down even if the
// term is its own.
func emptyRequest(term uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term}
}

var errNotAccepted = errors.New("this host's raft has refused the request")

// checkAccepted returns an error unless response shows that raft accepted the entries or the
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
