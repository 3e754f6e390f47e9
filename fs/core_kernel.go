package fs

import (
	"math"
	"time"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/dirflock"
	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/fs/internal/invalidation"
)

// This file has the core's ways to tell the kernel something.

// trackedMount implements kernelcache.Mount.
type trackedMount struct{ mount *core }

func (t trackedMount) IsLockName(name string) bool    { return t.mount.isLockName(name) }
func (t trackedMount) AliasesOf(node uint64) []uint64 { return t.mount.aliases.OfFile(node) }
func (t trackedMount) IsOpen(ino uint64) bool         { return t.mount.openNodes.IsOpen(ino) }
func (t trackedMount) IsAliasOpen(id uint64) bool     { return t.mount.aliases.IsOpen(id) }

func (t trackedMount) NoteDeletion(ino uint64) {
	t.mount.openNodes.NoteDeletion(t.mount.hostMounts.deletedNode(ino))
}

// setOutputs sets where the mount's invalidations and inotify events go. The emitter may be nil.
func (m *core) setOutputs(invalidations *invalidation.Queue, emitter *inotify.Emitter) {
	m.invalidations = invalidations
	m.emitter = emitter
	m.kernelCache.Connect(invalidations, emitter)
}

// Programs that watch files on this mount with inotify(7) also get events for changes made
// elsewhere. Package inotify emits them by making system calls on the mount. Package kernelcache
// reports the changes to its Emitter, and ownCalls handles the resulting requests.

// newEmitter creates the mount's inotify emitter. On failure, it logs a warning and returns nil.
func (m *core) newEmitter(mount *fusemount.Mount, l *conn.Loop) *inotify.Emitter {
	r, err := inotify.New(inotify.Options{Mount: emitterMount{mount, l}, Tree: m.kernelCache.Tree(), Logger: m.log})
	if err != nil {
		m.log.Warn("inotify will not report changes made on other hosts", "err", err)
		return nil
	}
	return r
}

// emitterMount implements [inotify.Mount].
type emitterMount struct {
	*fusemount.Mount
	loop *conn.Loop
}

func (m emitterMount) PathByNumber(node uint64) string { return pathByNumber(node) }

func (m emitterMount) UnwatchedPath() string { return controlName + "/" + unwatchedName }

func (m emitterMount) HasNode(node uint64) bool { return m.loop.HasInode(node) }

func (m emitterMount) DropName(parent uint64, name string) {
	_ = m.loop.InvalEntry(parent, name, 0) // fails only after unmounting
}

func (m emitterMount) AwaitInvalidations(index uint64, stop <-chan struct{}) {
	m.loop.Invalidations().Wait(index, stop, time.Duration(math.MaxInt64))
}

func (m *core) newFlockBlocker() *dirflock.Blocker {
	return dirflock.New(dirflock.Options{
		MountPoint: m.kernel.MountPoint(),
		Dev:        m.dev,
		PathOf:     func(ino uint64) string { return m.host.View().Path(ino) },
		Logger:     m.log,
	})
}

// cacheTime returns how long the kernel may cache the names and attributes in a reply, which is at
// most the time left on the lease. It is 0 while the invalidation queue has fallen behind.
func (m *core) cacheTime() time.Duration {
	valid := m.invalidations.CacheTime(min(max(m.host.LeaseLeft(), 0), maxCacheTime))
	if m.options.Linearizable {
		return 0
	}
	return valid
}

// expireName makes the kernel look up a name again. Handlers call it when the kernel's entry may be
// stale. That can happen despite an earlier invalidation, if the reply to a concurrent request
// restored the entry.
func (m *core) expireName(parent uint64, name string) {
	m.invalidations.Entry(0, parent, name, 0)
}

// dropCachedAttr invalidates the kernel's cached attributes of a node on all mounts of the host. It
// does not block, so requests that must not wait for invalidations can call it.
func (m *core) dropCachedAttr(ino uint64) {
	for _, g := range m.hostMounts.cores() {
		_ = g.kernel.InvalInode(ino, -1, 0) // fails only after unmounting
	}
}
