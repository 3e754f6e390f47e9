package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// A host without a vote keeps its log in memory. raft counts only the entries that voters
// acknowledge, so nothing depends on that log. Before the host gets a vote, its log moves to disk
// for good. Package storage says which states a crash can leave (storage.Directory.MoveLogToDisk).

// prepareRetry is the pause after a snapshot that could not be taken.
const prepareRetry = 50 * time.Millisecond

// prepareVote prepares this host to get a vote. It writes the state to disk as a snapshot, then the
// log. From then on the host acknowledges an entry only when it is on disk. prepareVote may be
// called again after an error, and does nothing if the log is on disk. It must not be called before
// Start.
func (r *replica) prepareVote(ctx context.Context) error {
	if r.data.IsLogOnDisk() {
		return nil
	}
	// With a snapshot the log is short, so appends wait less while it moves. raft takes none while
	// the members change.
	for {
		err := r.takeSnapshot()
		if err == nil {
			break
		}
		select {
		case <-time.After(prepareRetry):
		case <-r.stop:
			return replication.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("lockfs: write a snapshot before the log goes to disk: %w (%w)", err, context.Cause(ctx))
		}
	}
	if err := r.data.MoveLogToDisk(); err != nil {
		return err
	}
	r.log.Info("this host keeps its log on disk from now on")
	return nil
}
