package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/lockfs/lockfs/cluster/atomicfile"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A host that has applied entries which the cluster has lost stops (raftadapter.ErrContradiction).
// It may have the only copy of them, so it saves its state as an operator's snapshot. That file
// also keeps the host from starting again: its log would be overwritten, or would win an election
// and stop the other hosts.

// stopAsDiverged stops this host and saves its state.
func (n *Node) stopAsDiverged(cause error) {
	// In the cluster's history, the ID of this host's session may belong to another host.
	n.replica.router.Stop()
	view, path := n.replica.view(), filepath.Join(n.config.Dir, storage.DivergedName)
	n.goroutines.Go(func() {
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
