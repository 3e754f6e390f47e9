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

// Daemon is what a handover needs of the running daemon.
type Daemon struct {
	Host    *lockd.Host
	Node    *cluster.Node
	Fence   *fence.Client
	Log     *slog.Logger
	Options *settings.Options
	Version string
	Secrets string // fingerprints, as in cluster.Config

	// ReadyMounts returns the mounts, or false until all of them answer. It is a function because a
	// daemon gets requests while it is still mounting.
	ReadyMounts func() (mounts []*fs.Mounted, isReady bool)
	// IsOutsideService reports whether the daemon is a service that a process does not belong to.
	IsOutsideService func(pid int) bool
	// AnnounceSuccessor tells the service manager which process has taken over.
	AnnounceSuccessor func(pid int, feedsWatchdog bool)
}

// A Giver lets at most one other run take over from the running daemon.
type Source struct {
	previousInstances []string      // instances that have handed over, from one run to the next
	allowsHandBack    atomic.Bool   // one of them may take over again
	isCommitted       atomic.Bool   // another run serves from here on
	done              chan struct{} // closed when this run has left everything to it

	handoverMu sync.Mutex // held while another run takes over

	pauseMu   sync.Mutex // held while the mounts are paused for another run
	isClosed  bool       // no other run may take over
	successor int        // process that has taken over
}

// NewSource returns a Giver that has not handed over.
func NewSource() *Source { return &Source{done: make(chan struct{})} }

// HandOver hands everything over to the next run, which has sent r. After an error the daemon goes
// on.
func (g *Source) HandOver(d Daemon, c *socket.Conn, r *Request) error {
	if !g.handoverMu.TryLock() {
		return c.Send(Response{Refused: "another daemon is already taking over", Do: "wait for it", TryAgain: true})
	}
	defer g.handoverMu.Unlock()
	a := handoverAttempt{Daemon: d, source: g}
	a.mounts, a.isReady = d.ReadyMounts()
	return a.handOver(c, r)
}

// Close lets no other run take over from here on. It waits for the end of a pause, and reports
// whether another run has taken over.
func (g *Source) Close() (hasHandedOver bool) {
	g.pauseMu.Lock()
	defer g.pauseMu.Unlock()
	g.isClosed = true
	return g.isCommitted.Load()
}

// IsCommitted reports whether another run serves the mounts.
func (g *Source) IsCommitted() bool { return g.isCommitted.Load() }

// Done returns a channel that is closed when this run has left everything to the next one.
func (g *Source) Done() <-chan struct{} { return g.done }

// Successor returns the ID of the process that has taken over. It may be called only after Close.
func (g *Source) Successor() int { return g.successor }

// SetPreviousInstances sets the instances that have handed over before this run. It must be called before the
// daemon answers requests.
func (g *Source) SetPreviousInstances(instances []string) { g.previousInstances = instances }

// IsPreviousInstance reports whether an instance has handed over before this run.
func (g *Source) IsPreviousInstance(instance string) bool {
	return slices.Contains(g.previousInstances, instance)
}

// AllowHandBack lets the former instances take over again.
func (g *Source) AllowHandBack() { g.allowsHandBack.Store(true) }

// maxPreviousInstances is how many former instances a daemon remembers.
const maxPreviousInstances = 16

// previousInstancesWith returns the former instances once this one, which may be "", has handed over.
func (g *Source) previousInstancesWith(instance string) []string {
	list := g.previousInstances
	if instance != "" {
		list = append(slices.Clip(list), instance)
	}
	return list[max(0, len(list)-maxPreviousInstances):]
}
