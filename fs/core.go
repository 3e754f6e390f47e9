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
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// core is what all components of a mount share. Neither it nor they use the [FS]. Each of its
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

	// These are the ways to tell the kernel something. They are set by the Mount function. Before
	// it runs, kernel is a nullKernel and the invalidation queue is closed.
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

// node returns the tree node with the given node ID, or nil if it has been deleted. The ID must not
// be that of an alias or a control node.
func (m *core) node(node uint64) *state.Node { return m.host.View().Node(nodeid.Resource(node)) }

// inoOf returns the inode number of the resource behind a node ID. It also accepts the IDs of
// aliases and .lock files.
func (m *core) inoOf(node uint64) uint64 {
	if a, ok := m.aliases.Get(node); ok {
		node = a.node
	}
	return nodeid.Resource(node)
}

// fileOf returns the node ID of the file that represents a resource: the file itself, or a
// directory's .lock file.
func (m *core) fileOf(ino uint64) uint64 {
	if m.isDir(ino) {
		return ino | nodeid.LockFileBit
	}
	return ino
}

func (m *core) isDir(ino uint64) bool {
	n := m.host.View().Node(ino)
	return n != nil && n.Dir
}

// isLockName reports whether the given name is .lock and is reserved for locking the directory that
// contains it. If the tree has a real file with that name, the file cannot be opened. It can still
// be listed and removed, so that its directory can be removed too.
func (m *core) isLockName(name string) bool {
	return name == lockName && m.rules.hasLockFiles
}

func (m *core) findFeed(uid uint32, id uint64) *feed.Feed {
	return m.feeds.Find(feed.Key{UID: uid, ID: id})
}

// descriptorsOf returns the open descriptors of a file on this mount, whether or not they hold a
// lock. It returns nil if the file is on another file system.
func (m *core) descriptorsOf(file process.File) (open []process.Descriptor) {
	if file.Dev != m.dev {
		return nil
	}
	for _, h := range m.handles.ofResource(m.inoOf(file.Ino)) {
		if h.lock.File == file { // skip handles opened through other aliases
			open = append(open, process.Descriptor{Opener: h.lock.Opener, File: file, Opened: h.lock.Opened})
		}
	}
	return open
}
