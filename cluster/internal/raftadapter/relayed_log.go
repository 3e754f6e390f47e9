package raftadapter

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/relay"
)

// RelayedLog gives the entries and snapshots of a relay to this host's raft, as requests in the name of the leader. A follower of raft
// (v1.8.0) takes them although it is not in the configuration. So a relayed host stores, applies and compacts its log like any other, and
// the leader can take it into the configuration at any moment.
//
// For a while the host may then get both the leader's requests and the relay's, even as a voter. That is safe for these reasons:
//
//   - The entries are committed, and follow the last committed entry of this host. So they replace only entries that are never committed.
//   - The term of a request is at least the one in which they were committed. So every leader that raft follows afterwards has them.
//   - raft drops its whole log for a snapshot, with entries that it has acknowledged. So a snapshot is not installed if the log has its last
//     entry.
//   - No request of another host comes between these checks and their request (Transport.turn).
type RelayedLog struct {
	Raft      *raft.Raft
	Transport *Transport
	Store     raft.LogStore
}

// Origin is the leader in whose name a relay sends, with the relay's term.
type Origin struct {
	Leader Leader
	Term   uint64
}

var errNotStored = errors.New("this host's raft has refused what the relay sent")

// Committed returns the last entry of this host's log or snapshot that is known to be committed. raft does not change its commit index for a
// snapshot, so either of its two indexes may be the higher one.
func (l *RelayedLog) Committed() uint64 {
	last, _ := l.Store.LastIndex() // 0 if it cannot be read
	return max(l.Raft.AppliedIndex(), min(l.Raft.CommitIndex(), last))
}

// Append appends and commits entries. Without entries it tells raft only that the leader is alive.
func (l *RelayedLog) Append(o Origin, entries []*raft.Log) error {
	return l.withTurn(o, func(req raft.AppendEntriesRequest) error {
		if len(entries) > 0 {
			committed, first := l.Committed(), entries[0].Index
			if err := validateEntries(&raft.AppendEntriesRequest{Term: o.Term, PrevLogEntry: first - 1, Entries: entries}); err != nil {
				return err
			}
			known, follows := relay.CountKnown(committed, first, len(entries))
			if !follows {
				return fmt.Errorf("%w: entry %d after entry %d", ErrMalformed, first, committed)
			}
			// The request names no previous entry. That one is committed, and raft may not find it if it is the last one of a snapshot.
			req.Entries, req.LeaderCommitIndex = entries[known:], entries[len(entries)-1].Index
		}
		return l.call(raft.RPC{Command: &req})
	})
}

// Install commits everything up to the end of a snapshot. It reads the data only if this host lacks some of that.
func (l *RelayedLog) Install(o Origin, s *clusterpb.FeedSnapshot, data io.Reader) error {
	return l.withTurn(o, func(hint raft.AppendEntriesRequest) error {
		if s.Index <= l.Committed() {
			return nil
		}
		var last raft.Log
		switch err := l.Store.GetLog(s.Index, &last); {
		case err == nil && last.Term == s.Term:
			hint.PrevLogEntry, hint.PrevLogTerm, hint.LeaderCommitIndex = s.Index, s.Term, s.Index
			return l.call(raft.RPC{Command: &hint})
		case err != nil && !errors.Is(err, raft.ErrLogNotFound):
			return err
		}
		req := &raft.InstallSnapshotRequest{
			RPCHeader: hint.RPCHeader, SnapshotVersion: raft.SnapshotVersionMax, Term: hint.Term, LastLogIndex: s.Index, LastLogTerm: s.Term,
			Configuration: s.Configuration, ConfigurationIndex: s.ConfigurationIndex, Size: s.Size,
		}
		if err := l.Transport.validateRequest(req); err != nil {
			return err
		}
		return l.call(raft.RPC{Command: req, Reader: data})
	})
}

// withTurn calls f while raft handles no request of another host, except heartbeats. f gets an empty request of the leader.
func (l *RelayedLog) withTurn(o Origin, f func(raft.AppendEntriesRequest) error) error {
	t := l.Transport
	if err := t.checkTerm(o.Term); err != nil {
		return err
	}
	t.turn <- struct{}{}
	defer func() { <-t.turn }()
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(o.Leader.ID), Addr: []byte(o.Leader.Address)}
	// raft ignores a request of term 0. Its answer shows that raft is done with the request before.
	if err := l.call(raft.RPC{Command: &raft.AppendEntriesRequest{RPCHeader: header}}); err != nil && !errors.Is(err, errNotStored) {
		return err
	}
	if l.Raft.State() == raft.Leader {
		return errors.New("this host leads")
	}
	// A former voter may have a later term than the leader, from an election that it lost.
	return f(raft.AppendEntriesRequest{RPCHeader: header, Term: max(o.Term, l.Raft.CurrentTerm())})
}

// call gives raft a request and waits for the answer. After ErrClosed raft may still use the request.
func (l *RelayedLog) call(rpc raft.RPC) error {
	answer := make(chan raft.RPCResponse, 1)
	rpc.RespChan = answer
	select {
	case l.Transport.requests <- rpc:
	case <-l.Transport.running.Done():
		return ErrClosed
	}
	select {
	case a := <-answer:
		if a.Error == nil && !isSuccess(a.Response) {
			return errNotStored
		}
		return a.Error
	case <-l.Transport.running.Done():
		return ErrClosed
	}
}

func isSuccess(response any) bool {
	switch r := response.(type) {
	case *raft.AppendEntriesResponse:
		return r.Success
	case *raft.InstallSnapshotResponse:
		return r.Success
	}
	return false
}
