package cluster

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// A host that has applied entries which the cluster has lost stops (raftadapter.ErrContradiction).
// It may have the only copy of them, so it saves its state as an operator's snapshot. That file
// also keeps the host from starting again: its log would be overwritten, or would win an election
// and stop the other hosts.
//
// The transport compares the entries that both logs have. Where the logs do not overlap, either the
// leader's ends before this host's begins (checkLeaderHasApplied), or it begins after this host's
// ends, and the leader sends a snapshot (state.View.CanFollow).

// stopAsDiverged stops this host and saves its state.
func (n *Node) stopAsDiverged(cause error) {
	// In the cluster's history, the ID of this host's session may belong to another host.
	n.replica.router.Stop()
	path := filepath.Join(n.config.Dir, storage.DivergedName)
	n.goroutines.Go(func() {
		// Just after a restart, the state still lacks entries that this host had applied before.
		view := n.replica.view()
		if replay, err := n.replica.replayUpTo(logEnd{index: n.replica.trans.AppliedIndex()}); err == nil {
			view = replay.View
		}

		var snapshot bytes.Buffer
		err := storage.SaveSnapshot(&snapshot, view, storage.SnapshotInfo{
			Cluster: n.Identity().Cluster, Host: n.Name(), Index: view.Index(), Created: time.Now().UTC(),
		})
		if err == nil {
			err = atomicfile.Write(path, snapshot.Bytes(), 0o600)
		}
		if err != nil {
			n.log.Error("cannot save the state of this host; copy its data directory before you start it again", "err", err)
		}
	})
	n.fail(fmt.Errorf("%w: %w", cause, divergedError(path)))
}

// maxReadPause ends the attempts of checkLeaderHasApplied, which an older leader never answers.
const maxReadPause = 10 * time.Second

// checkLeaderHasApplied stops this host if the leader's log ends before the last entry that this
// host has applied. A linearizable read settles that, even through a relay that lags: its index is
// never before an entry that any host had applied when the read began.
func (r *replica) checkLeaderHasApplied(ctx context.Context) {
	for pause := firstCatchUpPause; pause < maxReadPause; pause *= 2 {
		applied, answered := r.stateIndex(), make(chan struct{})
		r.router.RequestReadIndex(func(index uint64, err error) {
			if err != nil {
				return
			}
			if index < applied {
				r.trans.Contradict(fmt.Errorf("%w, because it lacks entry %d", raftadapter.ErrContradiction, applied))
			}
			close(answered)
		})
		select {
		case <-time.After(pause):
		case <-answered:
			return
		case <-ctx.Done():
			return
		}
	}
}

// markSnapshot marks the first distinctive entry from the newest snapshot on. A host whose log is
// in memory restarts from that snapshot, and has nothing else to compare with the cluster's log.
func (r *replica) markSnapshot() {
	for index := r.data.Stats().SnapshotIndex; r.data.IsMarkOutdated() && index <= r.committed.Load(); index++ {
		// Two histories may well have the same empty entry at the same index.
		var l raft.Log
		if r.data.Log.GetLog(index, &l) == nil && l.Type == raft.LogCommand && len(l.Data) > len(state.EncodeEntry(nil)) {
			r.saveMark(&l)
			return
		}
	}
}

// markStop records how much of a log on disk was applied. raft must have stopped.
func (r *replica) markStop() {
	var l raft.Log
	if r.Err() == nil && r.data.IsLogOnDisk() && r.data.Log.GetLog(r.committed.Load(), &l) == nil {
		r.saveMark(&l)
	}
}

func (r *replica) saveMark(l *raft.Log) {
	if err := r.data.SaveAppliedMark(l); err != nil {
		r.rateLog.Warn("mark", "cannot record which entries this host has applied", "err", err)
	}
}

// checkNotDiverged returns an error if the host of a data directory was stopped by stopAsDiverged.
func checkNotDiverged(dir string) error {
	path := filepath.Join(dir, storage.DivergedName)
	if _, err := os.Lstat(path); err == nil {
		return divergedError(path)
	}
	return nil
}

func divergedError(snapshot string) error {
	return &kindError{ErrDiverged, "this host has changes that the cluster has lost, probably because a voter was restored from an " +
		"older disk; the snapshot " + snapshot + " has this host's version of the tree; remove this host with lockfs leave on " +
		"another one, and let it join again with --reset"}
}
