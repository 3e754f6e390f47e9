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
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A host stops if a majority of the voters have another state (state_arbitration.go), or if it has
// applied entries that the cluster has since lost (raftadapter.ErrContradiction). It may have the
// only copy of those entries, so it saves its state as a snapshot file for the operator. That file
// also prevents the host from starting again. If it did start, either its log would be overwritten,
// or it would win an election and cause the other hosts to stop.
//
// The comparison of states comes too late to save lost entries, because by then the host has applied
// the cluster's history on top of them. Three checks come earlier. Where the logs overlap, the
// transport compares their entries. If the leader's log ends before this host's,
// checkLeaderHasApplied detects that. If it starts after this host's log ends, the leader sends a
// snapshot, which state.View.CanDescendFrom checks.
//
// One case is left to the comparison of states: the leader's snapshot ends at this host's last
// entry, with the same term, and the leader has compacted the entries up to there.

// stopAsDiverged stops a host whose history differs from the cluster's, and saves its state to a
// snapshot file in the data directory.
func (n *Node) stopAsDiverged(cause error) {
	// Stop proposing first: in the cluster's history, our session ID may belong to another host.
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

// maxReadPause limits the retries of checkLeaderHasApplied, which gives up when its exponential
// backoff reaches this value.
const maxReadPause = 10 * time.Second

// checkLeaderHasApplied stops this host if the leader lacks entries that this host has applied.
//
// It asks the leader for a Raft read index. Unless the cluster has lost entries, that index covers
// everything that any host applied before the request, even if the request goes through a lagging
// relay.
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

// markSnapshot saves the first distinctive entry at or after the newest snapshot's index as a
// storage.AppliedMark.
//
// A host that keeps its log in memory loses the log when it restarts. It uses the mark to check
// that the cluster's log still matches its own history.
func (r *replica) markSnapshot() {
	for index := r.data.Stats().SnapshotIndex; r.data.IsMarkOutdated() && index <= r.committed.Load(); index++ {
		var l raft.Log
		if r.data.Log.GetLog(index, &l) == nil && replication.IsDistinctive(&l) {
			r.saveMark(&l)
			return
		}
	}
}

// markStop saves a storage.AppliedMark at shutdown. If the log is on disk, that is the last applied
// entry, so that no leader can overwrite it after a restart. Raft must already have stopped.
func (r *replica) markStop() {
	var l raft.Log
	switch {
	case !r.data.IsLogOnDisk():
		r.markSnapshot()
	case r.data.Log.GetLog(r.committed.Load(), &l) == nil:
		r.saveMark(&l)
	}
}

func (r *replica) saveMark(l *raft.Log) {
	if err := r.data.SaveAppliedMark(l); err != nil {
		r.rateLog.Warn("mark", "cannot record which entries this host has applied", "err", err)
	}
}

// checkNotDiverged returns an error if this host once stopped because its log had diverged from the
// cluster's. The evidence is the snapshot file that stopAsDiverged leaves in dir.
func checkNotDiverged(dir string) error {
	path := filepath.Join(dir, storage.DivergedName)
	if _, err := os.Lstat(path); err == nil {
		return divergedError(path)
	}
	return nil
}

func divergedError(snapshot string) error {
	return &kindError{ErrDiverged, "this host's state differs from the cluster's, either because a voter was restored from an older disk, " +
		"or because of faulty hardware or a bug; the snapshot " + snapshot + " has this host's version of the tree; " +
		"remove this host with lockfs leave on another one, and rejoin it with lockfs join --reset"}
}
