package fs

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/fs/internal/dirflock"
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/kernelcache"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/opennodes"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/sizes"
	"github.com/lockfs/lockfs/lockd"
)

// core is what all components of a mount share. It does not lead back to the [FS]. Each of its
// tables has a mutex of its own, and the other fields do not change while the mount is served.
type core struct {
	options     Options // as passed to New
	host        *lockd.Host
	hostMounts  *HostMounts
	mountView   MountView
	rules       *mountViewRules
	log         *slog.Logger
	permissions permission.Checker

	ctx    context.Context // canceled on unmount
	cancel context.CancelFunc
	// background tracks goroutines that finish work for closed descriptors, unlinked files and
	// control files.
	background sync.WaitGroup

	// These tables say what the numbers in a request stand for.
	handles   handleTable
	aliases   nodeid.Table[aliasNode]
	openNodes opennodes.Table
	feeds     feed.Table
	// stagedCount is the number of temporary node IDs so far; see stagedBit.
	stagedCount atomic.Uint64

	// These are the ways to tell the kernel something. They are set by the Mount function. Before it
	// runs, kernel is a nullKernel and the invalidation queue is closed.
	kernel        kernel
	dev           uint64 // st_dev of the mount
	kernelCache   *kernelcache.Tracker
	invalidations *invalidation.Queue
	emitter       *inotify.Emitter // nil if not mounted, or if inotify events cannot be emitted
	staleSizes    sizes.StaleSet
	flockBlocker  *dirflock.Blocker // nil if not mounted
}

func newCore(o Options) *core {
	m := &core{
		options:    o,
		host:       o.Host,
		hostMounts: o.HostMounts,
		mountView:  o.MountView,
		rules:      &rulesByMountView[o.MountView],
		log:        cmp.Or(o.Logger, slog.Default()),
		kernel:     nullKernel{},
	}
	if m.hostMounts == nil {
		m.hostMounts = NewHostMounts(o.Host)
	}
	m.permissions = permission.Checker{Host: m.host, Logger: m.log, GroupsOf: m.options.Restrictions.groupsOf}
	m.ctx, m.cancel = context.WithCancel(context.Background())

	ledger := o.Host.Memory()
	m.handles.memory = ledger
	m.openNodes.Memory = ledger
	m.aliases.Memory = ledger
	m.aliases.FileOf = func(a aliasNode) uint64 { return a.node }
	m.feeds.Host = m.host
	m.feeds.IsLinearizable = o.Linearizable

	m.kernelCache = kernelcache.New(kernelcache.Options{
		Host:         o.Host,
		Mount:        trackedMount{m},
		Sizes:        &m.staleSizes,
		Origin:       m,
		HasFixedSize: m.rules.fixedSize != 0,
	})
	m.setOutputs(invalidation.NewClosed(), nil)
	return m
}

// originOf returns the lockd.Call.Origin for a request on a node. For a request through an alias, the
// kernel emits inotify events only on the alias's inode. Without an origin, we emit them on the file.
func (m *core) originOf(node uint64) any {
	if nodeid.IsAlias(node) {
		return nil
	}
	return m
}
