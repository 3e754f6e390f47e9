package cluster

import (
	"cmp"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// snapshotRetry is the pause after a snapshot that failed, for example because the disk is full.
const snapshotRetry = 10 * time.Second

// takeSnapshots is the goroutine that takes snapshots when the log has grown enough. Taking the state needs no time; it is written while
// entries are applied.
func (n *Node) takeSnapshots() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.data.SnapshotWanted():
		}
		err := n.Snapshot()
		if err == nil || errors.Is(err, raft.ErrRaftShutdown) {
			continue
		}
		n.log.Warn("no snapshot could be taken; the log grows until one can", "dir", n.config.Dir, "err", err)
		select {
		case <-n.stop:
			return
		case <-time.After(snapshotRetry):
		}
		n.data.RetrySnapshot()
	}
}

// Snapshot writes a snapshot and drops the log's entries before it, except for some that followers may need.
func (n *Node) Snapshot() error {
	return n.data.TakeSnapshot(func(trailing uint64) error {
		if err := n.setTrailingLogs(trailing); err != nil {
			return err
		}
		if err := n.raft.Snapshot(); !errors.Is(err, raft.ErrNothingNewToSnapshot) {
			return err
		}
		return nil
	})
}

// disconnectLeader breaks the connections with the leader or the relay, whose snapshot is not to continue.
func (n *Node) disconnectLeader(reason string) {
	n.disconnect(cmp.Or(raft.ServerID(n.relaying.relayID()), n.trans.Leader().ID), reason)
}

// disconnect breaks the connections with a host whose snapshot is not to continue.
func (n *Node) disconnect(sender raft.ServerID, reason string) {
	n.rateLog.Warn("snapshot "+reason, "the leader's snapshot is broken off", "from", n.nameOf(sender), "reason", reason)
	n.port.Drop(string(sender))
}
