package raftadapter

import (
	"errors"
	"fmt"
	"io"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/relay"
)

// RelayedLog feeds a relay's entries and snapshots to the local raft, as if they were requests from
// the leader. A raft follower (v1.8.0) accepts them even if it is not in the configuration. A
// relayed host therefore stores, applies and compacts its log like any other, and the leader can
// add it to the configuration at any time.
//
// A host that has just been added, even as a voter, may receive requests from both the leader and
// the relay for a while. This is safe for these reasons:
//
//   - The relayed entries are committed, and directly follow this host's last committed entry, so
//     they can overwrite only entries that will never be committed.
//   - A stale leader cannot overwrite the relayed entries. Each request advances this host at least
//     to the term in which they were committed, and all leaders from that term on have them.
//   - A snapshot is installed only if the log lacks the snapshot's last entry
//     (install_snapshot.go).
//   - Checking a request and passing it to raft are atomic with respect to other requests.
type RelayedLog struct{ trans *Transport }

// Origin describes the source of relayed entries. It holds the relay's own term and the leader on
// whose behalf the relay sends them.
type Origin struct {
	Leader Leader
	Term   uint64
}

// Committed returns the index of the last entry that this host knows to be committed.
func (l RelayedLog) Committed() uint64 { return l.trans.raft().AppliedIndex() }

// Append appends and commits entries. With no entries, it only tells raft that the leader is alive.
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
			// Like skipCommitted, omit the entries that we already have, and name no previous
			// entry.
			req.Entries, req.LeaderCommitIndex = entries[known:], entries[len(entries)-1].Index
		}
		return checkAccepted(call(t.running, t.send, raft.RPC{Command: req}))
	})
}

// Install brings this host up to date with a snapshot from the relay. If the log already contains
// the snapshot's last entry, Install just commits the log up to that entry, and does not read the
// snapshot's contents.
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

// newRequest returns an empty request that appears to come from o.Leader, the leader that the relay
// follows. It fails if this host is itself the leader.
func (l RelayedLog) newRequest(o Origin) (*raft.AppendEntriesRequest, error) {
	r := l.trans.raft()
	if r.State() == raft.Leader {
		return nil, errors.New("this host leads")
	}
	// A former voter may be in a later term than the leader, after an election that it lost.
	req := emptyRequest(max(o.Term, r.CurrentTerm()))
	req.ID, req.Addr = []byte(o.Leader.ID), []byte(o.Leader.Address)
	return req, l.trans.checkTerm(o.Term)
}
