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

// localHost holds what all components of a Node share: the host's settings, its data directory, and
// whether it is ready, failed or stopping. Every component embeds it.
type localHost struct {
	config     Config
	log        *slog.Logger
	rateLog    *ratelog.Log
	data       *storage.Directory // set by Open
	host       Host               // the lock manager; set by Start
	startTime  time.Time          // set by Start
	wakeups    wakeups
	isReloaded bool // this process inherited the previous daemon's session

	stop       chan struct{} // closed by Close
	goroutines sync.WaitGroup
	ready      chan struct{} // closed when entries can be proposed for the first time
	failed     chan struct{} // closed when the node cannot continue
	isLeaving  atomic.Bool   // Leave was called
	hasLeft    atomic.Bool   // this host is no longer a member

	isMoveUnconfirmed atomic.Bool // see moved_voter.go

	mu          sync.Mutex // held only to read and write the fields below
	err         error      // the reason why failed was closed
	closed      bool
	caughtUp    bool            // the state has been up to date at least once
	announced   bool            // the leader has accepted this host's announcement
	removed     map[string]bool // IDs of hosts whose removal was applied here
	hostsToDrop []string        // removed hosts whose connections are still to be closed
}

func newLocalHost(c Config) *localHost {
	return &localHost{
		config: c, log: c.Logger, rateLog: ratelog.New(c.Logger), wakeups: newWakeups(), isReloaded: c.Handover != nil,
		stop: make(chan struct{}), ready: make(chan struct{}), failed: make(chan struct{}),
		removed: map[string]bool{},
	}
}

func (h *localHost) Identity() storage.Identity { return h.data.Identity() }

// Name returns the host's name, under which its sessions are recorded.
func (h *localHost) Name() string { return h.Identity().Name }

func (h *localHost) id() string { return h.Identity().Host }

// wireIdentity returns the cluster and host IDs that this host presents on connections.
func (h *localHost) wireIdentity() wire.Identity {
	id := h.Identity()
	return wire.Identity{Cluster: id.Cluster, Host: id.Host}
}

// checkMember returns a gRPC error unless the caller of an RPC belongs to this host's cluster.
func (h *localHost) checkMember(ctx context.Context) error {
	if from, _ := wire.PeerOf(ctx); from.Cluster == "" || from.Cluster != h.Identity().Cluster {
		return status.Error(codes.PermissionDenied, "only members of the cluster may make this request")
	}
	return nil
}

func (h *localHost) libraryLogger(name string) hclog.Logger {
	return raftadapter.NewLibraryLogger(h.log, name, h.rateLog, h.stop)
}

// Ready blocks until entries can be proposed: there is a leader, it has admitted this host, and
// this host has caught up with the log.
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

// IsReady reports whether the host has become ready (see Ready), without blocking.
func (h *localHost) IsReady() bool {
	select {
	case <-h.ready:
		return true
	default:
		return false
	}
}

// awaitFirstLeader waits until this host is ready, or has had enough time since startup to find a
// leader. It reports whether the host is ready.
func (h *localHost) awaitFirstLeader() bool {
	select {
	case <-h.ready:
	case <-h.stop:
	case <-time.After(time.Until(h.startTime.Add(lostContactFactor * h.config.leaderTimeout))):
	}
	return h.IsReady()
}

// noteCaughtUp records that this host has caught up with the leader's log. The host becomes ready
// once both noteCaughtUp and noteAnnounced have been called.
func (h *localHost) noteCaughtUp() { h.setReady(&h.caughtUp) }

// noteAnnounced records that this host has announced itself to the leader with an Admit request,
// and that the leader has accepted it.
func (h *localHost) noteAnnounced() { h.setReady(&h.announced) }

// wasAnnounced reports whether the leader has accepted an admission request from this daemon
// process.
func (h *localHost) wasAnnounced() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.announced
}

// setReady sets the given flag, which is h.caughtUp or h.announced, and closes h.ready once both
// are set. A host is thus ready when it has caught up with the log and the leader has admitted it.
func (h *localHost) setReady(condition *bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	was := h.caughtUp && h.announced
	*condition = true
	if !was && h.caughtUp && h.announced {
		close(h.ready)
	}
}

// Failed returns a channel that is closed when the node hits a fatal error. The daemon must then
// shut down; Err returns the reason.
func (h *localHost) Failed() <-chan struct{} { return h.failed }

// Err returns the fatal error that closed the Failed channel, or nil.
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

// isStopped reports whether the node is closing, so that its goroutines must exit.
func (h *localHost) isStopped() bool {
	select {
	case <-h.stop:
		return true
	default:
		return false
	}
}

// markClosed records that Close was called, and reports whether it had been called before.
func (h *localHost) markClosed() (wasClosed bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	wasClosed, h.closed = h.closed, true
	return wasClosed
}

// retryPause is the delay between attempts in retryUntilDone.
const retryPause = 200 * time.Millisecond

// retryUntilDone calls the attempt callback repeatedly until it succeeds or says not to retry. It
// also gives up when ctx is done or the node closes.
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
