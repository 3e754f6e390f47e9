package cluster

import (
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/lockd/state"
)

// A host can hand its part in the cluster over to the next run of its daemon, which does not wait
// for the log to be read again:
//
//	this run:  PrepareForNextRun ── EntriesAfter ──► CloseForNextRun
//	next run:  Open waits for the data directory, with Config.Continue
//	           ──► Start continues with that state
//
// To the other hosts it looks like a restart that takes some tenths of a second.

// Entry is a command entry of the log.
type Entry struct {
	Index uint64
	Data  []byte
}

// Handover is what a run continues with instead of its last snapshot.
type Handover struct {
	State *state.State // with every entry that the run before has applied
	Clock ClockReading
}

// ClockReading says how far the clock that times holds has got. See lockd/state/clock.go.
type ClockReading = replication.ClockReading

// ReadClock returns Continuation.Clock for the next daemon.
func (n *Node) ReadClock() ClockReading { return n.replica.expirer.ReadClock() }

// The most entries, and bytes of them, that the next run may have to read again.
const (
	maxReplayedEntries = 1024
	maxReplayedBytes   = 1 << 20
)

// PrepareForReload does beforehand the work that would lengthen the pause of a take-over. It takes
// a snapshot if the log is long, since raft reads all entries after the last snapshot when it
// starts. It also transfers the leadership to another voter, if there is one, so that the other
// hosts need not wait for this one.
func (n *Node) PrepareForReload() {
	if s := n.data.Stats(); s.LastIndex > s.SnapshotIndex+maxReplayedEntries ||
		s.LogBytes > maxReplayedBytes {
		if err := n.replica.takeSnapshot(); err != nil {
			n.log.Info("could not take a snapshot before the reload, so the reload may take longer", "err", err)
		}
	}
	n.leadershipManager.transferLeadership()
}

// CloseForReload is Close for a host whose next run is already waiting for the data directory.
func (n *Node) CloseForReload() error {
	n.isReloading.Store(true)
	return n.Close()
}
