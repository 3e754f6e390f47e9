package cluster

import (
	"cmp"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// The timeouts of raft. An idle cluster costs mostly the messages of raft, and a leader sends
// heartbeats every tenth to fifth of raft's heartbeat timeout. So raft gets the long
// defaultRaftTimeout. The voters watch the leader themselves, with the short defaultLeaderTimeout
// (election.go), and raft's own timeout matters only where they cannot. Beside the heartbeats, raft
// sends a message about commits every raftadapter.CommitTimeout, or twice that. Hints have usually
// told of these commits before.
const (
	// of silence, after which a voter misses the leader, and a leader without a quorum steps down
	defaultLeaderTimeout = 1200 * time.Millisecond
	defaultRaftTimeout   = 4 * time.Second

	// The leader's disk counts as hanging when an append takes longer than hangFactor times
	// defaultLeaderTimeout. The leader then goes silent.
	hangFactor = 2

	// after which a snapshot from the leader is given up if nothing more of it arrives
	stallTimeout = 5 * time.Second
)

func (n *Node) startRaft() error {
	r := n.replica
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(n.id())
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = n.config.raftTimeout, n.config.raftTimeout, n.config.leaderTimeout
	c.CommitTimeout = raftadapter.CommitTimeout
	c.BatchApplyCh = true
	c.TrailingLogs = n.config.limits.TrailingEntries
	// raft takes none by itself: takeSnapshots does
	c.SnapshotThreshold, c.SnapshotInterval = 1<<62, 24*time.Hour
	c.NoSnapshotRestoreOnStart = true // Start has restored it
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.NotifyCh = n.leadershipManager.leaderCh
	c.Logger = n.libraryLogger("raft")
	r.trans = raftadapter.NewTransport(raftadapter.TransportConfig{
		Port: n.roster.port, Book: n.roster.book, Timeout: raftadapter.TransportTimeout,
		Logger: n.libraryLogger("transport"), HangTime: hangFactor * n.config.leaderTimeout,
		StallTime: cmp.Or(n.config.snapshotStall, stallTimeout), Disconnect: n.disconnect,
		Mark: n.data.AppliedMark(), OnContradiction: n.stopAsDiverged, Deschedule: n.config.deschedule,
	})
	r.trans.OnVoteResponse = n.elector.handleVoteResponse
	if err := n.creator.writeFirstEntry(r.trans, c); err != nil {
		return err
	}
	r.hints = raftadapter.NewCommitHinter(r.trans, c.LocalID)
	if !n.config.noHints {
		r.trans.OnCommitSent = r.hints.CommitSent
	}
	started, err := raftadapter.Start(c, raftadapter.Components{
		Machine: r.machine, Log: n.data.Log, Snapshots: n.data.Snapshots, Transport: r.trans,
		Votes: n.data.NewVoteStore(c.LocalID, r.trans.EncodePeer(c.LocalID, r.trans.LocalAddr()), n.stop),
	})
	if err != nil {
		return err
	}
	r.raft, r.relayedLog = started, started.RelayedLog()
	r.hints.SetRaft(started.Raft)
	return nil
}
