package cluster

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/ratelog"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// localHost is this host during one run: its settings, its data directory, and whether it is ready,
// has failed or stops. The parts of a Node embed it.
type localHost struct {
	config     Config
	log        *slog.Logger
	rateLog    *ratelog.Log
	data       *storage.Directory // set by Open
	host       Host               // the lock manager; set by Start
	startTime  time.Time          // set by Start
	wakeups    wakeups
	isReloaded bool // this run continues the session of the previous one

	stop       chan struct{} // closed by Close
	goroutines sync.WaitGroup
	ready      chan struct{} // closed when entries can be proposed for the first time
	failed     chan struct{} // closed when the node cannot continue
	isLeaving  atomic.Bool   // Leave was called
	hasLeft    atomic.Bool   // this host is no longer a member

	isMoveUnconfirmed atomic.Bool // see moved_voter.go

	mu          sync.Mutex // held only to read and write the fields below
	err         error      // why failed is closed
	closed      bool
	caughtUp    bool            // this host's state was up to date once
	announced   bool            // the leader knows this host as it is now
	removed     map[string]bool // IDs of hosts whose removal was applied here
	hostsToDrop []string        // the removed hosts whose connections must still be ended
}

func newLocalHost(c Config) *localHost {
	return &localHost{
		config: c, log: c.Logger, rateLog: ratelog.New(c.Logger), wakeups: newWakeups(), isReloaded: c.Handover != nil,
		stop: make(chan struct{}), ready: make(chan struct{}), failed: make(chan struct{}),
		removed: map[string]bool{},
	}
}

// Identity returns the identity of this host.
func (h *localHost) Identity() storage.Identity { return h.data.Identity() }

// Name returns the name of this host, for its sessions.
func (h *localHost) Name() string { return h.Identity().Name }

// id returns the ID of this host.
func (h *localHost) id() string { return h.Identity().Host }

// wireIdentity returns the identity that this host shows to others.
func (h *localHost) wireIdentity() wire.Identity {
	id := h.Identity()
	return wire.Identity{Cluster: id.Cluster, Host: id.Host}
}

// checkMember returns an error if the caller is not a member of this host's cluster.
func (h *localHost) checkMember(ctx context.Context) error {
	if from, _ := wire.PeerOf(ctx); from.Cluster == "" || from.Cluster != h.Identity().Cluster {
		return status.Error(codes.PermissionDenied, "this is for members of the cluster")
	}
	return nil
}

func (h *localHost) libraryLogger(name string) hclog.Logger {
	return raftadapter.NewLibraryLogger(h.log, name, h.rateLog, h.stop)
}

// Ready waits until entries can be proposed: there is a leader, it knows this host, and this host
// has applied all earlier entries.
func (h *localHost) Ready(ctx context.Context) error {
	select {
	case <-h.ready:
		return h.Err() // it may have failed since
	case <-h.failed:
		return h.Err()
	case <-h.stop:
		return replication.ErrClosed
	case <-ctx.Done():
		return fmt.Errorf("lockfs: wait for the cluster: %w", context.Cause(ctx))
	}
}

// IsReady reports whether Ready returns at once.
func (h *localHost) IsReady() bool {
	select {
	case <-h.ready:
		return true
	default:
		return false
	}
}

// awaitFirstLeader waits until this host is ready or, after the start, has had the time to find a
// leader. It reports whether it is ready.
func (h *localHost) awaitFirstLeader() bool {
	select {
	case <-h.ready:
	case <-h.stop:
	case <-time.After(time.Until(h.startTime.Add(lostContactFactor * h.config.leaderTimeout))):
	}
	return h.IsReady()
}

// noteCaughtUp notes that this host's state was up to date. Ready waits for this and for
// noteAnnounced.
func (h *localHost) noteCaughtUp() { h.setReady(&h.caughtUp) }

// noteAnnounced notes that the leader knows this host.
func (h *localHost) noteAnnounced() { h.setReady(&h.announced) }

// wasAnnounced reports whether the leader knows this host.
func (h *localHost) wasAnnounced() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.announced
}

// setReady sets one of the conditions of Ready, and closes ready when both are met.
func (h *localHost) setReady(condition *bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	was := h.caughtUp && h.announced
	*condition = true
	if !was && h.caughtUp && h.announced {
		close(h.ready)
	}
}

// Failed returns a channel that is closed when the node cannot continue. The daemon must stop then,
// for the reason that Err returns.
func (h *localHost) Failed() <-chan struct{} { return h.failed }

// Err returns the reason why Failed is closed.
func (h *localHost) Err() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.err
}

func (h *localHost) fail(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.err == nil {
		h.err = err
		close(h.failed)
		h.log.Error("this host is stopping", "err", err)
	}
}

// isStopped reports whether the goroutines of the node must end.
func (h *localHost) isStopped() bool {
	select {
	case <-h.stop:
		return true
	default:
		return false
	}
}

// markClosed notes that Close was called, and reports whether it was called before.
func (h *localHost) markClosed() (wasClosed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	wasClosed, h.closed = h.closed, true
	return wasClosed
}

// retryPause is the pause between two attempts of retryUntilDone.
const retryPause = 200 * time.Millisecond

// retryUntilDone repeats attempt until it succeeds, returns false for retry, or the context ends.
func (h *localHost) retryUntilDone(ctx context.Context, attempt func() (retry bool, err error)) error {
	for {
		retry, err := attempt()
		if err == nil || !retry {
			return err
		}
		select {
		case <-time.After(retryPause):
		case <-h.stop:
			return replication.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("%w (%w)", err, context.Cause(ctx))
		}
	}
}
