package cluster

import (
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
)

// The timeouts of raft. An idle cluster costs mostly the messages of raft. A leader sends heartbeats every tenth to fifth of its heartbeat
// timeout, so that is calmTimeout. The voters watch the leader themselves (election.go) and leave it to raft only where they cannot. Every
// raftadapter.CommitTimeout, or twice that, a message tells of commits, which hints have told before.
const (
	missTimeout = 1200 * time.Millisecond // without the leader, before a voter misses it; without a quorum, before a leader steps down
	calmTimeout = 4 * time.Second

	// The leader's disk counts as hanging when an append takes longer than hangFactor times missTimeout. The leader then goes silent.
	hangFactor = 2
)

// cachedEntries is how many entries are cached for followers that lag a little.
const cachedEntries = 256

func (n *Node) startRaft() error {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(n.id())
	c.HeartbeatTimeout, c.ElectionTimeout, c.LeaderLeaseTimeout = n.config.calm, n.config.calm, n.config.miss
	c.CommitTimeout = raftadapter.CommitTimeout
	c.MaxAppendEntries, c.BatchApplyCh = raftadapter.MaxAppendEntries, true
	c.TrailingLogs = n.config.limits.TrailingEntries
	c.SnapshotThreshold, c.SnapshotInterval = 1<<62, 24*time.Hour // raft takes none by itself: takeSnapshots does
	c.NoSnapshotRestoreOnStart = true                             // Start has restored it
	c.ShutdownOnRemove = false
	c.NoLegacyTelemetry = true
	c.NotifyCh = n.leads
	c.Logger = n.libraryLogger("raft")
	n.trans = raftadapter.NewTransport(raftadapter.TransportConfig{
		Port: n.port, Book: n.book, Timeout: raftadapter.TransportTimeout, Logger: n.libraryLogger("transport"),
		DiskHangs: func() bool { return n.data.Log.AppendTime() > hangFactor*n.config.miss },
	})
	n.trans.VoteAnswered = n.voteAnswered
	if err := n.writeFirstEntry(n.trans, c); err != nil {
		return err
	}
	n.hints = raftadapter.NewCommitHinter(n.trans, c.LocalID)
	if !n.config.noHints {
		n.trans.CommitSent = n.hints.CommitSent
	}
	cache, err := raft.NewLogCache(cachedEntries, n.data.Log)
	if err != nil {
		return err
	}
	votes := n.data.NewVoteStore(c.LocalID, n.trans.EncodePeer(c.LocalID, n.trans.LocalAddr()), n.stop)
	if n.raft, err = raft.NewRaft(c, n.machine, n.trans.LogStore(cache), votes, n.data.Snapshots, n.trans); err != nil {
		return err
	}
	n.relayedLog = &raftadapter.RelayedLog{Raft: n.raft, Transport: n.trans, Store: cache}
	n.hints.SetRaft(n.raft)
	n.book.SetRaft(n.raft)
	return nil
}

// setTrailingLogs sets how many entries the next snapshot leaves in the log before it.
func (n *Node) setTrailingLogs(entries uint64) error {
	return n.raft.ReloadConfig(raft.ReloadableConfig{
		TrailingLogs: entries, SnapshotInterval: 24 * time.Hour, SnapshotThreshold: 1 << 62,
		HeartbeatTimeout: n.config.calm, ElectionTimeout: n.config.calm,
	})
}
