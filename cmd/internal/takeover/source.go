package takeover

import (
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/fence"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
)

// Daemon holds the parts of the running daemon that a handover needs.
type Daemon struct {
	Host    *lockd.Host
	Node    *cluster.Node
	Fence   *fence.Client
	Log     *slog.Logger
	Options *settings.Options
	Version string
	Secrets string // fingerprints, as in cluster.Config

	// ReadyMounts returns the mounts, and whether all of them are being served. It is a function
	// because requests can arrive while the daemon is still mounting.
	ReadyMounts func() (mounts []*fs.Mounted, isReady bool)
	// IsOutsideService reports whether the daemon runs as a systemd service and the given process
	// is not part of that service.
	IsOutsideService func(pid int) bool
	// AnnounceSuccessor tells the service manager which process has taken over.
	AnnounceSuccessor func(pid int)
}

// A Source is the old daemon's side of a reload. It lets at most one new daemon take over.
type Source struct {
	previousInstances []string      // the --instance IDs that have already handed over
	allowsHandBack    atomic.Bool   // one of previousInstances may take over again
	isCommitted       atomic.Bool   // a new daemon has taken over
	done              chan struct{} // closed when the handover is complete

	handoverMu sync.Mutex // held for the whole of a handover attempt

	pauseMu   sync.Mutex // held while the mounts are paused for a handover
	isClosed  bool       // no further handover is allowed
	successor int        // PID of the daemon that has taken over
}

// NewSource returns a Source, with which the running daemon can pass its mounts and locks to a new
// daemon.
func NewSource() *Source { return &Source{done: make(chan struct{})} }

// HandOver passes this daemon's mounts and locks to the new daemon that sent r. If the handover
// fails, this daemon keeps running.
func (g *Source) HandOver(d Daemon, c *socket.Conn, r *Request) error {
	if !g.handoverMu.TryLock() {
		return c.Send(Response{Refused: "another daemon is already taking over", Do: "wait for it", TryAgain: true})
	}
	defer g.handoverMu.Unlock()
	a := handoverAttempt{Daemon: d, source: g}
	a.mounts, a.isReady = d.ReadyMounts()
	return a.handOver(c, r)
}

// Close prevents any further handover. If a handover has already paused the mounts, Close waits for
// its outcome. It reports whether a new daemon has taken over.
func (g *Source) Close() (hasHandedOver bool) {
	g.pauseMu.Lock()
	defer g.pauseMu.Unlock()
	g.isClosed = true
	return g.isCommitted.Load()
}

// IsCommitted reports whether a new daemon has taken over the mounts.
func (g *Source) IsCommitted() bool { return g.isCommitted.Load() }

// Done returns a channel that is closed once the handover is complete.
func (g *Source) Done() <-chan struct{} { return g.done }

// Successor returns the PID of the daemon that has taken over. It must be called only after Close.
func (g *Source) Successor() int { return g.successor }

// SetPreviousInstances records the containers in which this daemon's predecessors ran. Each
// container is identified by the value of its --instance flag. SetPreviousInstances must be called
// before the daemon accepts requests on its socket.
func (g *Source) SetPreviousInstances(instances []string) { g.previousInstances = instances }

// IsPreviousInstance reports whether one of this daemon's predecessors was started with the given
// value of the --instance flag.
func (g *Source) IsPreviousInstance(instance string) bool {
	return slices.Contains(g.previousInstances, instance)
}

// AllowHandBack permits a reload from a container that has already handed the mounts over once.
// Such a container is normally not allowed to take them back.
func (g *Source) AllowHandBack() { g.allowsHandBack.Store(true) }

// maxPreviousInstances limits the number of --instance IDs that a daemon remembers from its
// predecessors.
const maxPreviousInstances = 16

// previousInstancesWith returns the list of previous instances to pass to the next daemon. It
// appends the given instance ID, unless the ID is empty.
func (g *Source) previousInstancesWith(instance string) []string {
	list := g.previousInstances
	if instance != "" {
		list = append(slices.Clip(list), instance)
	}
	return list[max(0, len(list)-maxPreviousInstances):]
}
