package cluster

import (
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/lockd/state"
)

// During a reload, a Node hands its state to the new daemon process, which then does not have to
// wait for the log to be replayed:
//
//	old process:  PrepareForReload ── EntriesAfter ──► CloseForReload
//	new process:  Open, with Config.Handover, waits for the data directory
//	              ──► Start continues from the handed-over state
//
// To the other hosts, this looks like a restart that takes a few tenths of a second.

// Entry is a log entry that contains commands.
type Entry struct {
	Index uint64
	Data  []byte
}

// Handover is the state from which a reloaded daemon starts, instead of its last snapshot.
type Handover struct {
	State *state.State // includes every entry that the previous process applied
	Clock ClockReading
}

// ClockReading is a reading of the replicated state's clock, which determines when holds expire.
// See lockd/state/clock.go.
type ClockReading = replication.ClockReading

// ReadClock returns this host's latest reading of the replicated clock. During a reload, it is
// passed to the new daemon process as Handover.Clock.
func (n *Node) ReadClock() ClockReading { return n.replica.expirer.ReadClock() }

// These limits apply to the part of the log after the last snapshot. If either is exceeded,
// PrepareForReload takes a snapshot, so that the new daemon process has less to read.
const (
	maxReplayedEntries = 1024
	maxReplayedBytes   = 1 << 20
)

// PrepareForReload does the work that would otherwise lengthen the pause during a reload. It takes
// a snapshot if the log is long, because raft reads all entries after the last snapshot at startup.
// It also transfers leadership to another voter, if there is one, so that the other hosts do not
// have to wait for this one.
func (n *Node) PrepareForReload() {
	if s := n.data.Stats(); s.LastIndex > s.SnapshotIndex+maxReplayedEntries ||
		s.LogBytes > maxReplayedBytes {
		if err := n.replica.takeSnapshot(); err != nil {
			n.log.Info("could not take a snapshot before the reload, so the reload may take longer", "err", err)
		}
	}
	n.leadershipManager.transferLeadership()
}

// CloseForReload closes the node during a reload, when the new daemon process is already waiting
// for the data directory. Unlike Close, it does not wait for other hosts that still need this one,
// and does not announce this host's departure by gossip.
func (n *Node) CloseForReload() error {
	n.isReloading.Store(true)
	return n.Close()
}
