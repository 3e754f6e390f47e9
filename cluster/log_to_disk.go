package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// A nonvoter keeps its log in memory. Raft counts only acknowledgements from voters, so durability
// does not depend on that log. Before the host is promoted, its log moves to disk permanently. See
// storage.Directory.MoveLogToDisk for the states that a crash can leave behind.

// prepareRetry is the delay before prepareVote retries a failed snapshot.
const prepareRetry = 50 * time.Millisecond

// prepareVote prepares this host to become a voter. It writes a snapshot and then the log to disk,
// and from then on the host acknowledges an entry only once it is on disk. prepareVote does nothing
// if the log is already on disk, and can be retried after an error. It must not be called before
// Start.
func (r *replica) prepareVote(ctx context.Context) error {
	if r.data.IsLogOnDisk() {
		return nil
	}

	// A snapshot shortens the log, so moving the log to disk blocks appends for less time. Retry,
	// because raft refuses to take a snapshot during a membership change.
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
