package raftadapter

import (
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// raft installs every snapshot that it gets, and drops its whole log for it. But a snapshot may be
// late: the leader has given up on it and sent another one, and TCP delivers the first all the
// same. The host would lose entries that it has acknowledged since. So a snapshot is installed only
// if the host lacks its last entry. All entries that the log has after that index are then ones
// that will never be committed.
//
// raft also lets a snapshot of its own end after it has installed a later one, and then takes the
// older one for its last. So the two take turns.

// receiveSnapshot answers a leader that sends a snapshot.
func (t *Transport) receiveSnapshot(req *raft.InstallSnapshotRequest, data io.Reader) (*raft.InstallSnapshotResponse, error) {
	data = stallReader{data, t.config.StallTime, func() { t.config.Disconnect(raft.ServerID(req.ID), "no more data is arriving") }}
	err := t.installSnapshot(req, data)
	if errors.Is(err, ErrClosed) { // raft may still read the data
		t.config.Port.Drop(string(req.ID))
		return nil, err
	}
	if _, unread := io.Copy(io.Discard, data); err == nil || errors.Is(err, errNotAccepted) {
		return &raft.InstallSnapshotResponse{RPCHeader: t.header(), Term: t.raft().CurrentTerm(), Success: err == nil}, unread
	}
	return nil, err
}

// installSnapshot commits everything up to the end of a snapshot. It reads the data only if this
// host lacks some of that.
func (t *Transport) installSnapshot(req *raft.InstallSnapshotRequest, data io.Reader) error {
	if err := takeTurn(t.running, t.snapshotTurn); err != nil {
		return err
	}
	defer func() { <-t.snapshotTurn }()
	return t.withIdleRaft(func() error {
		hint := newHint(req.RPCHeader, req.Term, entryID{req.LastLogIndex, req.LastLogTerm})
		if err := t.checkHistory(hint); err != nil {
			return err
		}
		committed := t.raft().AppliedIndex()
		var last raft.Log
		err := t.log.cache.GetLog(req.LastLogIndex, &last)
		switch {
		case req.LastLogIndex <= committed, err == nil && last.Term == req.LastLogTerm:
			return checkAccepted(call(t.running, t.send, raft.RPC{Command: skipCommitted(hint, committed)}))
		case err != nil && !errors.Is(err, raft.ErrLogNotFound):
			return err
		}
		return checkAccepted(call(t.running, t.send, raft.RPC{Command: req, Reader: data}))
	})
}

// stallReader calls a function when a Read takes too long. While raft waits for more of a snapshot,
// it does nothing else: it follows no other leader and casts no vote. If the sender is stopped or
// cut off, raft would wait as long as the connection lasts.
type stallReader struct {
	from    io.Reader
	limit   time.Duration
	stalled func()
}

func (r stallReader) Read(b []byte) (int, error) {
	defer time.AfterFunc(r.limit, r.stalled).Stop()
	return r.from.Read(b)
}
