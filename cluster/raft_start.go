package cluster

import (
	"cmp"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// Raft timeouts. To detect a failed leader, the voters use their own short timeout,
// defaultLeaderTimeout (election.go). The raft library's timeout, defaultRaftTimeout, is only a
// fallback. It is long because the leader sends five to ten heartbeats per timeout, and heartbeats
// are most of the cost of an idle cluster.
const (
	// After defaultLeaderTimeout without contact, a voter considers the leader lost. A leader that
	// cannot reach a quorum for that long steps down.
	defaultLeaderTimeout = 1200 * time.Millisecond
	defaultRaftTimeout   = 4 * time.Second

	// The leader's disk counts as hung when an append takes longer than hangFactor times the leader
	// timeout. The leader then stops sending messages, so that it is replaced.
	hangFactor = 2

	// stallTimeout is how long a snapshot transfer may make no progress before it is aborted.
	stallTimeout = 5 * time.Second
)

func (n *Node) startRaft() error {
	r := n.replica
	c := n.newRaftConfig()

	r.trans = raftadapter.NewTransport(raftadapter.TransportConfig{
		Port: n.roster.port, Book: n.roster.book, Timeout: raftadapter.TransportTimeout,
		Logger: n.libraryLogger("transport"), HangTime: hangFactor * n.config.leaderTimeout,
		StallTime: cmp.Or(n.config.snapshotStall, stallTimeout), Disconnect: n.disconnect,
		Mark: n.data.MarkAtStart(), OnContradiction: n.stopAsDiverged, Deschedule: n.config.deschedule,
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
	r.raft = started
	r.relayedLog = started.RelayedLog()
	r.hints.SetRaft(started.Raft)
	return nil
}

func (n *Node) newRaftConfig() *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(n.id())
	c.HeartbeatTimeout = n.config.raftTimeout
	c.ElectionTimeout = n.config.raftTimeout
	c.LeaderLeaseTimeout = n.config.leaderTimeout
	c.CommitTimeout = raftadapter.CommitTimeout
	c.BatchApplyCh = true
	c.TrailingLogs = n.config.limits.TrailingEntries
	// Disable raft's automatic snapshots; takeSnapshots decides when to take one.
	c.SnapshotThreshold = 1 << 62
	c.SnapshotInterval = 24 * time.Hour
	c.NoSnapshotRestoreOnStart = true // Node.Start has already restored it
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.NotifyCh = n.leadershipManager.leaderCh
	c.Logger = n.libraryLogger("raft")
	return c
}
