package raftadapter

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/relay"
)

// RelayedLog gives the entries and snapshots of a relay to this host's raft, as requests in the
// name of the leader. A follower of raft (v1.8.0) takes them although it is not in the
// configuration. So a relayed host stores, applies and compacts its log like any other, and the
// leader can take it into the configuration at any moment.
//
// For a while the host may then get both the leader's requests and the relay's, even as a voter.
// That is safe for these reasons:
//
//   - The entries are committed, and follow the last committed entry of this host. So they replace
//     only entries that are never committed.
//   - The term of a request is at least the one in which they were committed. So every leader that
//     raft follows afterwards has them.
//   - A snapshot is installed only if the log lacks its last entry (install_snapshot.go).
//   - No request of another host comes between these checks and their request.
type RelayedLog struct{ trans *Transport }

// Origin is the leader in whose name a relay sends, with the relay's term.
type Origin struct {
	Leader Leader
	Term   uint64
}

// Committed returns the last entry of this host's log or snapshot that is known to be committed.
func (l RelayedLog) Committed() uint64 { return l.trans.raft().AppliedIndex() }

// Append appends and commits entries. Without entries it tells raft only that the leader is alive.
func (l RelayedLog) Append(o Origin, entries []*raft.Log) error {
	t := l.trans
	return t.withIdleRaft(func() error {
		req, err := l.newRequest(o)
		if err != nil {
			return err
		}
		if len(entries) > 0 {
			first := entries[0].Index
			if err := validateEntries(&raft.AppendEntriesRequest{Term: o.Term, PrevLogEntry: first - 1, Entries: entries}); err != nil {
				return err
			}
			if err := t.checkHistory(&raft.AppendEntriesRequest{RPCHeader: req.RPCHeader, Term: req.Term, Entries: entries}); err != nil {
				return err
			}
			committed := l.Committed()
			known, follows := relay.CountKnown(committed, first, len(entries))
			if !follows {
				return fmt.Errorf("%w: entry %d after entry %d", ErrMalformed, first, committed)
			}
			// as after skipCommitted
			req.Entries, req.LeaderCommitIndex = entries[known:], entries[len(entries)-1].Index
		}
		return checkAccepted(call(t.running, t.send, raft.RPC{Command: req}))
	})
}

// Install commits everything up to the end of a snapshot. It reads the data only if this host lacks
// some of that.
func (l RelayedLog) Install(o Origin, s *clusterpb.FeedSnapshot, data io.Reader) error {
	empty, err := l.newRequest(o)
	if err != nil {
		return err
	}
	req := &raft.InstallSnapshotRequest{
		RPCHeader: empty.RPCHeader, SnapshotVersion: raft.SnapshotVersionMax, Term: empty.Term, LastLogIndex: s.Index, LastLogTerm: s.Term,
		Configuration: s.Configuration, ConfigurationIndex: s.ConfigurationIndex, Size: s.Size,
	}
	if err := l.trans.validateRequest(req); err != nil {
		return err
	}
	return l.trans.installSnapshot(req, data)
}

// newRequest returns an empty request of the leader.
func (l RelayedLog) newRequest(o Origin) (*raft.AppendEntriesRequest, error) {
	r := l.trans.raft()
	if r.State() == raft.Leader {
		return nil, errors.New("this host leads")
	}
	// a former voter may have a later term than the leader, from an election that it lost
	req := emptyRequest(max(o.Term, r.CurrentTerm()))
	req.ID, req.Addr = []byte(o.Leader.ID), []byte(o.Leader.Address)
	return req, l.trans.checkTerm(o.Term)
}
