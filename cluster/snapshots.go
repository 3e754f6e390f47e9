package cluster

import (
	"cmp"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotRetry is the delay before retrying a failed snapshot, for example on a full disk.
const snapshotRetry = 10 * time.Second

// takeSnapshots is the goroutine that takes a snapshot whenever the log has grown enough. Capturing
// the state is instantaneous, and entries continue to be applied while the snapshot is written.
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
			r.markSnapshot()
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

// Snapshot writes a snapshot and compacts the log, keeping some trailing entries that followers may
// need.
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

// disconnectLeader aborts an incoming snapshot by closing the connections to the host that is
// sending it. The sender is this host's relay if it has one, and the leader otherwise.
func (n *Node) disconnectLeader(reason string) {
	n.disconnect(cmp.Or(raft.ServerID(n.relayState.relayID()), n.replica.trans.Leader().ID), reason)
}

// disconnect aborts an incoming snapshot by closing the connections to its sender.
func (n *Node) disconnect(sender raft.ServerID, reason string) {
	n.rateLog.Warn("snapshot "+reason, "the transfer of the leader's snapshot was interrupted", "from", n.roster.nameOf(sender), "reason", reason)
	n.roster.port.Drop(string(sender))
}

// setTrailingLogs sets how many old entries raft keeps when it compacts the log after the next
// snapshot.
func (r *replica) setTrailingLogs(entries uint64) error {
	return r.raft.ReloadConfig(raft.ReloadableConfig{
		TrailingLogs: entries, SnapshotInterval: 24 * time.Hour, SnapshotThreshold: 1 << 62,
		HeartbeatTimeout: r.config.raftTimeout, ElectionTimeout: r.config.raftTimeout,
	})
}
