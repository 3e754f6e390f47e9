package cluster

import (
	"cmp"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotRetry is the pause after a snapshot that failed, for example because the disk is full.
const snapshotRetry = 10 * time.Second

// takeSnapshots is the goroutine that takes snapshots when the log has grown enough. Taking the
// state needs no time; it is written while entries are applied.
func (r *replica) takeSnapshots() {
	for {
		select {
		case <-r.stop:
			return
		case <-r.wakeups.markSnapshot:
			r.markSnapshot()
			continue
		case <-r.data.SnapshotWanted():
		}
		err := r.takeSnapshot()
		if err == nil || errors.Is(err, raft.ErrRaftShutdown) {
			continue
		}
		r.log.Warn("no snapshot could be taken; the log grows until one can", "dir", r.config.Dir, "err", err)
		select {
		case <-r.stop:
			return
		case <-time.After(snapshotRetry):
		}
		r.data.RetrySnapshot()
	}
}

// Snapshot writes a snapshot and drops the log's entries before it, except for some that followers
// may need.
func (n *Node) Snapshot() error { return n.replica.takeSnapshot() }

func (r *replica) takeSnapshot() error {
	return r.data.TakeSnapshot(func(trailing uint64) error {
		if err := r.setTrailingLogs(trailing); err != nil {
			return err
		}
		if err := r.raft.Snapshot(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			return err
		}
		return nil
	})
}

// disconnectLeader breaks the connections with the leader or the relay, whose snapshot is not to
// continue.
func (n *Node) disconnectLeader(reason string) {
	n.disconnect(cmp.Or(raft.ServerID(n.relayState.relayID()), n.replica.trans.Leader().ID), reason)
}

// disconnect breaks the connections with a host whose snapshot is not to continue.
func (n *Node) disconnect(sender raft.ServerID, reason string) {
	n.rateLog.Warn("snapshot "+reason, "the transfer of the leader's snapshot was interrupted", "from", n.roster.nameOf(sender), "reason", reason)
	n.roster.port.Drop(string(sender))
}

// setTrailingLogs sets how many entries the next snapshot leaves in the log before it.
func (r *replica) setTrailingLogs(entries uint64) error {
	return r.raft.ReloadConfig(raft.ReloadableConfig{
		TrailingLogs: entries, SnapshotInterval: 24 * time.Hour, SnapshotThreshold: 1 << 62,
		HeartbeatTimeout: r.config.raftTimeout, ElectionTimeout: r.config.raftTimeout,
	})
}
