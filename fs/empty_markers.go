package fs

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A file that never had a value gets none by `: >FILE`, so there is no commit. But programs make
// markers in this way, and others watch them or compare their times. So the close goes to the log
// after the lock is released, and in the view posix the open sets the time. Scripts also lock by
// `9>FILE`, again and again, so these closes are merged.

// emptyCloseInterval is the least time between two closes of a file in the log.
const emptyCloseInterval = time.Second

// emptyFiles is what a mount knows of the files without a value.
type emptyFiles struct {
	justCreated [64]atomic.Uint64 // files that were made here and not opened since, by inode modulo 64

	mu      sync.Mutex
	markers map[uint64]*marker // by inode, while announceEmptyCloses runs for it
}

// marker is a file without a value that was closed a moment ago.
type marker struct {
	ino        uint64
	announceMu sync.Mutex // held until the log has a close that was taken

	// The close of which the log has not been told yet. emptyFiles.mu guards these.
	hasClose bool
	origin   any // for lockd.Call
}

func (e *emptyFiles) createdSlot(ino uint64) *atomic.Uint64 {
	return &e.justCreated[ino%uint64(len(e.justCreated))]
}

// noteClose holds a close back. If the marker is new, the caller must start announceEmptyCloses.
func (e *emptyFiles) noteClose(ino uint64, origin any) (m *marker, isNew bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.markers == nil {
		e.markers = map[uint64]*marker{}
	}
	if m = e.markers[ino]; m == nil {
		m, isNew = &marker{ino: ino}, true
		e.markers[ino] = m
	}
	m.hasClose, m.origin = true, origin
	return m, isNew
}

// takeClose takes the close that is held back, if there is one.
func (e *emptyFiles) takeClose(m *marker) (origin any, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	ok, m.hasClose = m.hasClose, false
	return m.origin, ok
}

// forgetUnlessClosed reports whether it has forgotten a marker, because no close is held back.
func (e *emptyFiles) forgetUnlessClosed(m *marker) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !m.hasClose {
		delete(e.markers, m.ino)
	}
	return !m.hasClose
}

func (e *emptyFiles) findMarker(ino uint64) *marker {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.markers[ino]
}

func (e *emptyFiles) allMarkers() []*marker {
	e.mu.Lock()
	defer e.mu.Unlock()
	return slices.Collect(maps.Values(e.markers))
}

// touchEmptyFile is O_TRUNC for a file without a value, in a mount view that truncates at once.
// Like a disk it sets the time of the last change, unless the open has just made the file.
func (f *FS) touchEmptyFile(c *lockd.Call, ino uint64) syscall.Errno {
	if f.emptyFiles.createdSlot(ino).Load() == ino {
		return 0
	}
	op := &statepb.SetAttr{Ino: ino, Mtime: new(time.Now().UnixNano())}
	return errno(f.retryWithRetention(c, ino, func() error {
		_, err := f.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: op}})
		return err
	}), treeCall)
}

// marksFile reports whether the flags of open(2) are those of a program that makes a marker. Plain
// O_RDWR is the usual way to take a lock, and its close must stay out of the log.
func marksFile(flags uint32) bool {
	access := flags & syscall.O_ACCMODE
	return access == syscall.O_WRONLY || access == syscall.O_RDWR && flags&syscall.O_TRUNC != 0
}

// noteEmptyClose has the log told of the close of a descriptor that has marked a file without a
// value. It does not wait.
func (h *handle) noteEmptyClose() {
	f, ino := h.fs, h.ino
	var origin any
	if !nodeid.IsAlias(h.nodeID()) {
		origin = f
	}
	if !f.isEmptyMarker(ino) {
		return
	}
	if m, isNew := f.emptyFiles.noteClose(ino, origin); isNew {
		f.background.Go(func() { f.announceEmptyCloses(m) })
	}
}

// isEmptyMarker reports whether a file has never had a value, and the log can tell of its close.
func (f *FS) isEmptyMarker(ino uint64) bool {
	v := f.host.View()
	n := v.Node(ino)
	return n != nil && n.Generation == 0 && !n.IsUnlinked() && v.HasSetAttrByWriter()
}

// announceEmptyCloses tells the log of a close, and after each interval of the closes in it.
func (f *FS) announceEmptyCloses(m *marker) {
	for isOver := false; !isOver; isOver = f.emptyFiles.forgetUnlessClosed(m) {
		f.announceClose(m)
		select {
		case <-time.After(emptyCloseInterval):
		case <-f.ctx.Done():
		}
	}
}

// announceClose returns when the log has been told of all closes of a marker so far.
func (f *FS) announceClose(m *marker) {
	m.announceMu.Lock()
	defer m.announceMu.Unlock()
	origin, ok := f.emptyFiles.takeClose(m)
	if !ok || f.ctx.Err() != nil || !f.isEmptyMarker(m.ino) {
		return
	}
	op := &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: m.ino, ByWriter: true}}
	if _, err := f.host.Execute(&lockd.Call{Origin: origin}, &statepb.Command{Op: op}); err != nil {
		f.log.Debug("cannot tell watchers of a close", "ino", m.ino, "err", err)
	}
}

// announcePendingClose tells the log of a close that is held back, before a request takes the name of
// the file away.
func (f *FS) announcePendingClose(h *fuse.InHeader, ino uint64) {
	if m := f.emptyFiles.findMarker(ino); m != nil {
		f.park(h)
		f.announceClose(m)
	}
}

// announcePendingCloses tells the log of all closes that are held back, before the daemon leaves the
// mount. It waits for one interval at most.
func (f *FS) announcePendingCloses() {
	var announcing await.Operations
	for _, m := range f.emptyFiles.allMarkers() {
		done := announcing.Start(m.ino)
		go func() {
			defer done()
			f.announceClose(m)
		}()
	}
	if done := announcing.AllDone(); done != nil {
		select {
		case <-done:
		case <-time.After(emptyCloseInterval):
		}
	}
}
