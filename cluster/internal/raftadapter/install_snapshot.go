package raftadapter

import (
	"errors"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

// Raft installs every snapshot that it receives, and discards its whole log when it does. But a
// snapshot can be stale: the leader may have given up on it and sent another, while TCP still
// delivers the first. The host would then lose entries that it has acknowledged since. So a
// snapshot is installed only if the host lacks the snapshot's last entry, in which case any later
// entries in its log can never be committed.
//
// Raft may also finish taking a snapshot of its own after it has installed a newer one, and then
// treats the older one as its latest. So taking and installing snapshots are serialized.

// receiveSnapshot handles an InstallSnapshot request from the leader.
func (t *Transport) receiveSnapshot(req *raft.InstallSnapshotRequest, data io.Reader) (*raft.InstallSnapshotResponse, error) {
	data = stallReader{data, t.config.StallTime, func() { t.config.Disconnect(raft.ServerID(req.ID), "no more data is arriving") }}
	err := t.installSnapshot(req, data)
	if errors.Is(err, ErrClosed) { // raft may still be reading the data
		t.config.Port.Drop(string(req.ID))
		return nil, err
	}
	if _, unread := io.Copy(io.Discard, data); err == nil || errors.Is(err, errNotAccepted) {
		return &raft.InstallSnapshotResponse{RPCHeader: t.header(), Term: t.raft().CurrentTerm(), Success: err == nil}, unread
	}
	return nil, err
}

// installSnapshot brings this host up to date with a snapshot. If the log already contains the
// snapshot's last entry, installSnapshot just commits the log up to that entry, and does not read
// the snapshot's contents.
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

// stallReader is a reader for snapshot data that calls its stalled callback if a Read exceeds a
// time limit. While raft waits for snapshot data, it neither follows another leader nor votes.
// Without the limit, a stopped or partitioned sender would block raft for as long as the connection
// lasted.
type stallReader struct {
	from    io.Reader
	limit   time.Duration
	stalled func()
}

func (r stallReader) Read(b []byte) (int, error) {
	defer time.AfterFunc(r.limit, r.stalled).Stop()
	return r.from.Read(b)
}
