package fs

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/byterange"
	"github.com/lockfs/lockfs/fs/internal/controldir"
	"github.com/lockfs/lockfs/fs/internal/dlmfs"
	"github.com/lockfs/lockfs/fs/internal/opennodes"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// HostMounts is the state that all mounts of one host share. It passes the changes of the log on to
// each of them.
type HostMounts struct {
	host       *lockd.Host
	dlmfsNames *dlmfs.Names
	// unfinished are the operations that go on after the call of a program has returned: last
	// commits of closed descriptors (close(2) does not wait for RELEASE), ends of unlinked files,
	// and removals.
	pendingOps   await.Operations
	mappedCount  atomic.Int64 // see pages.Table
	leaseReaders leaseReaders
	control      controldir.Shared
	previousView *state.View // before the changes that are being passed on

	mu     sync.Mutex            // held while mounts is replaced
	mounts atomic.Pointer[[]*FS] // the slice is never changed, only replaced
}

// NewHostMounts returns the shared state for a host that has not been started yet.
func NewHostMounts(host *lockd.Host) *HostMounts {
	m := &HostMounts{host: host, dlmfsNames: dlmfs.NewNames(host), previousView: host.View()}
	m.mounts.Store(new([]*FS))
	host.OnChange(func(index uint64, changes []state.Change, from []any) {
		for _, f := range m.all() {
			f.queueInvalidations(index, changes, from)
		}
		m.stopRetainingClosedFiles(changes)
		m.previousView = host.View()
	})
	host.OnConfirm(m.awaitClosed)
	host.OnRangesRevoked(func(ino, owner uint64) (descriptors []*lockd.Lock) {
		for _, f := range m.all() {
			id := f.rangeOwners.MarkLost(byterange.Owner{Ino: ino, ID: owner})
			if h, ok := f.handles.get(id).(*handle); ok {
				descriptors = append(descriptors, &h.lock)
			}
		}
		return descriptors
	})
	host.OnLost(func() {
		for _, f := range m.all() {
			f.noteSessionLoss()
		}
	})
	return m
}

// deletedNode returns a node that has ended with the changes that are being passed on.
func (m *HostMounts) deletedNode(ino uint64) opennodes.DeletedNode {
	if n, index := m.host.View().DeletedNode(ino); n != nil {
		return opennodes.DeletedNode{Node: n, Index: index}
	}
	return opennodes.DeletedNode{Node: m.previousView.Node(ino)} // a snapshot replaced the entry
}

// all returns the mounts that are served.
func (m *HostMounts) all() []*FS { return *m.mounts.Load() }

// add registers a mount for the changes of the log.
func (m *HostMounts) add(f *FS) (remove func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := append(slices.Clone(m.all()), f)
	m.mounts.Store(&list)
	return func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		list := slices.DeleteFunc(slices.Clone(m.all()), func(g *FS) bool { return g == f })
		m.mounts.Store(&list)
		if !slices.ContainsFunc(list, func(g *FS) bool { return g.rules.hasDomains }) {
			m.dlmfsNames.ReleaseAll()
		}
	}
}

// emitBlockingEvent raises the inotify event of a blocking notice on the lock's file, if the lock still
// blocks a request a moment later.
func (m *HostMounts) emitBlockingEvent(h *handle) {
	blocks := func() bool { return m.host.IsBlocking(&h.lock) }
	for _, f := range m.all() {
		if f.emitter != nil {
			f.emitter.EmitIfStillBlocking(f.fileOf(h.ino), blocks)
		}
	}
}

// awaitClosed waits until the locks of all descriptors of a resource that programs closed before
// the call are released: close(2) waits neither for its RELEASE nor for the commit that follows
// from it. It returns the error of the context if that ends first.
func (m *HostMounts) awaitClosed(ctx context.Context, ino uint64) error {
	for _, f := range m.all() {
		// nothing is mounted there any more, but files may still be open
		if f.kernel.AwaitEarlierRequests(ctx) != nil && ctx.Err() == nil {
			f.kernel.CatchUp(f.fileOf(ino), ctx.Done(), invalidationTimeout)
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	done := m.pendingOps.DoneOf(ino)
	if done == nil {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
