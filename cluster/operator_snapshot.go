package cluster

import (
	"context"
	"errors"
	"io"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// SaveSnapshot writes a backup in the format that storage.VerifySnapshot and storage.Restore read.
// The backup includes everything that was committed before the call. SaveSnapshot must not be
// called before Start.
//
// Without a quorum, this host cannot tell which entries are committed, and may not have applied all
// of those that are. The backup then includes every entry in the log, committed or not
// (SnapshotInfo.LogEnd).
func (n *Node) SaveSnapshot(w io.Writer) error {
	if n.Identity().Cluster == "" {
		return storage.ErrNothingStored
	}

	ready := n.awaitFirstLeader()
	if ready {
		n.awaitCommitted()
	} else if n.IsQuarantined() {
		ready = n.catchUpInQuarantine()
	}
	switch {
	case !n.replica.contactLostAt().IsZero():
		replay, err := n.replica.replayLog()
		if err != nil {
			return err
		}
		return replay.Save(w, n.Identity())
	case !ready:
		return errors.New("lockfs: this host is not up to date yet: try again when it is ready")
	}

	view := n.replica.view()
	return storage.SaveSnapshot(w, view, storage.SnapshotInfo{
		Cluster: n.Identity().Cluster, Host: n.Name(), Index: view.Index(), Created: time.Now().UTC(),
	})
}

// catchUpInQuarantine waits for the entries that this host knows to be committed, and reports whether
// it has applied them. A host that starts in quarantine never becomes ready, but its state must be
// available, because it may be the only intact one.
func (n *Node) catchUpInQuarantine() bool {
	ctx, cancel := context.WithTimeout(context.Background(), 2*lostContactFactor*n.config.leaderTimeout)
	defer cancel()
	index := max(n.Identity().QuarantinedAt, n.replica.leaderIndex())
	return n.replica.appliedWaiters.Wait(ctx, index, n.replica.stateIndex) == nil
}

// awaitCommitted waits until this host has applied everything that was committed before the call.
// It gives up if the host loses contact with the majority, or on an error such as a full disk. It
// only logs the failure, because the operator wants a snapshot regardless.
func (n *Node) awaitCommitted() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*lostContactFactor*n.config.leaderTimeout)
	defer cancel()

	barrier := state.EncodeEntry([]*statepb.Command{{TimeUnixNs: time.Now().UnixNano(), Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}}})
	err := n.retryUntilDone(ctx, func() (retry bool, err error) {
		applied := make(chan error, 1)
		n.Propose(barrier, func(err error) { applied <- err })
		err = <-applied
		return errors.Is(err, replication.ErrNoLeader) && n.replica.contactLostAt().IsZero(), err
	})

	if err == nil { // the leader's response may arrive before the entry does
		err = n.replica.appliedWaiters.Wait(ctx, n.replica.leaderIndex(), n.replica.stateIndex)
	}
	if err != nil {
		n.log.Debug("a snapshot may lack the last changes of other hosts", "err", err)
	}
}
