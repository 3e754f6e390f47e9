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
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// `: >FILE` commits nothing if the file has never had a value. But programs create marker files
// this way, and others watch them or compare their timestamps. The close is therefore recorded in
// the log after the lock is released, together with the new mtime. In the posix view, the open
// updates the mtime. Scripts that lock with `9>FILE` look the same and run frequently, so these
// closes are coalesced.

// emptyCloseInterval limits how often the close of an empty file is recorded in the replicated log.
// It is the minimum time between two such entries for the same file.
const emptyCloseInterval = time.Second

// emptyFiles tracks recently created or closed files that have never had a value. Programs use such
// files to signal each other, as in `: >done`. Closing one commits nothing, so an extra log entry
// is needed to notify watchers on other hosts. These entries are rate-limited.
type emptyFiles struct {
	*core
	unlinked *unlinkedFiles

	justCreated [64]atomic.Uint64 // inodes created here but not opened yet, by inode modulo 64

	mu      sync.Mutex
	markers map[uint64]*marker // by inode; present while its announceEmptyCloses runs
	// truncated has the files that are open with O_TRUNC, and whose close must update the mtime.
	truncated map[uint64]bool
}

// A marker records whether other hosts still need to be told that an empty file was closed. They
// are told at most once per emptyCloseInterval, however often the file is closed.
type marker struct {
	ino        uint64
	announceMu sync.Mutex // held from taking the pending close until it is committed

	// pending is the close that other hosts have not been told of yet, or nil. It is guarded by
	// emptyFiles.mu.
	pending *emptyClose
}

// emptyClose describes one or more closes of an empty file.
type emptyClose struct {
	origin any    // the latest one's lockd.Call.Origin
	mtime  *int64 // nil if none of them has truncated the file
}

// noteCreation records that this mount has created a file, whose OPEN is yet to come.
func (e *emptyFiles) noteCreation(ino uint64) { e.createdSlot(ino).Store(ino) }

// isJustCreated reports whether noteCreation has been called for a file, and takeCreation has not.
func (e *emptyFiles) isJustCreated(ino uint64) bool { return e.createdSlot(ino).Load() == ino }

// takeCreation is like isJustCreated, for the OPEN.
func (e *emptyFiles) takeCreation(ino uint64) bool { return e.createdSlot(ino).CompareAndSwap(ino, 0) }

func (e *emptyFiles) createdSlot(ino uint64) *atomic.Uint64 {
	return &e.justCreated[ino%uint64(len(e.justCreated))]
}

func (e *emptyFiles) noteTruncation(ino uint64) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.truncated == nil {
		e.truncated = map[uint64]bool{}
	}
	e.truncated[ino] = true
}

// takeTruncation reports, once, whether noteTruncation has been called for the file.
func (e *emptyFiles) takeTruncation(ino uint64) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	isTruncated := e.truncated[ino]
	delete(e.truncated, ino)
	return isTruncated
}

// noteClose records that an empty file was closed, so that a log entry can later notify watchers on
// other hosts. It returns the file's record. If the record is new, the caller must start
// announceEmptyCloses for it.
func (e *emptyFiles) noteClose(ino uint64, closed emptyClose) (m *marker, isNew bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.markers == nil {
		e.markers = map[uint64]*marker{}
	}
	if m = e.markers[ino]; m == nil {
		m, isNew = &marker{ino: ino}, true
		e.markers[ino] = m
	}
	if m.pending != nil && closed.mtime == nil {
		closed.mtime = m.pending.mtime
	}
	m.pending = &closed
	return m, isNew
}

// takeClose returns the closes of an empty file since the previous call for that file, or nil.
func (e *emptyFiles) takeClose(m *marker) *emptyClose {
	e.mu.Lock()
	defer e.mu.Unlock()
	closed := m.pending
	m.pending = nil
	return closed
}

// dropPendingTime cancels the update of m's mtime, or waits for it if it has begun.
func (e *emptyFiles) dropPendingTime(m *marker) {
	m.announceMu.Lock()
	defer m.announceMu.Unlock()
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.pending != nil {
		m.pending.mtime = nil
	}
}

// forgetUnlessClosed removes m from e, unless other hosts still need to be told that m's file was
// closed. It reports whether it removed m.
func (e *emptyFiles) forgetUnlessClosed(m *marker) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.pending == nil {
		delete(e.markers, m.ino)
	}
	return m.pending == nil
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

// touch implements O_TRUNC in the posix view for a file that has never had a value. There
// is nothing to truncate, but the mtime must change, as on a local file system. A file that this
// open has just created is left alone.
func (e *emptyFiles) touch(c *lockd.Call, ino uint64) syscall.Errno {
	if e.isJustCreated(ino) {
		return 0
	}
	op := &statepb.SetAttr{Ino: ino, Mtime: new(time.Now().UnixNano())}
	return errno(e.unlinked.retryWithRetention(c, ino, func() error {
		_, err := e.host.Execute(c, &statepb.Command{Op: &statepb.Command_SetAttr{SetAttr: op}})
		return err
	}), treeCall)
}

// marksFile reports whether the open(2) flags suggest that a program is creating an empty file as a
// signal, as in `: >done`. If so, the close is written to the log to notify watchers on other
// hosts. Plain O_RDWR is excluded, because it is the usual way to take a lock and must stay cheap.
func marksFile(flags uint32) bool {
	access := flags & syscall.O_ACCMODE
	return access == syscall.O_WRONLY || (access == syscall.O_RDWR && flags&syscall.O_TRUNC != 0)
}

// noteEmptyOpen prepares for the close of a file that has never had a value. A borrower's close is
// announced only for the sake of the mtime.
func (e *emptyFiles) noteEmptyOpen(h *handle, truncates, isBorrower bool) {
	updatesTime := truncates && e.rules.truncate == truncateInBuffer
	if updatesTime {
		e.noteTruncation(h.ino)
	}
	if updatesTime || !isBorrower {
		h.setFlag(openedEmpty)
	}
}

// noteEmptyClose tells watchers on other hosts, in the background, that the handle's file was
// closed. It does so only for a file that has never had a value, where no commit would notify them.
func (e *emptyFiles) noteEmptyClose(h *handle, updatesTime bool) {
	ino := h.ino
	if !e.isEmptyMarker(ino) {
		return
	}
	closed := emptyClose{origin: e.originOf(h.nodeID())}
	if updatesTime {
		closed.mtime = new(time.Now().UnixNano())
	}
	if m, isNew := e.noteClose(ino, closed); isNew {
		e.background.Go(func() { e.announceEmptyCloses(m) })
	}
}

// dropTruncationTime keeps the time of an earlier truncation from becoming the file's mtime. It
// calls park before it blocks.
func (e *emptyFiles) dropTruncationTime(ino uint64, park func()) {
	e.takeTruncation(ino)
	if m := e.findMarker(ino); m != nil {
		park()
		e.dropPendingTime(m)
	}
}

// isEmptyMarker reports whether closing a file needs a log entry just to notify watchers on other
// hosts. That is true of a file that has never had a value and has not been unlinked.
func (e *emptyFiles) isEmptyMarker(ino uint64) bool {
	n := e.host.View().Node(ino)
	return hasNeverHadValue(n) && !n.IsUnlinked()
}

// hasNeverHadValue reports whether n exists and no value has been committed to it.
func hasNeverHadValue(n *state.Node) bool { return n != nil && n.Generation == 0 }

// announceEmptyCloses notifies watchers on other hosts of the closes of an empty file, at most once
// per emptyCloseInterval. It returns after an interval in which the file was not closed.
func (e *emptyFiles) announceEmptyCloses(m *marker) {
	for isOver := false; !isOver; isOver = e.forgetUnlessClosed(m) {
		e.announceClose(m)
		select {
		case <-time.After(emptyCloseInterval):
		case <-e.ctx.Done():
		}
	}
}

// announceClose writes a log entry to tell watchers about the latest close of an empty file, unless
// they already know. If another goroutine is already writing that entry, announceClose waits for it
// to finish.
func (e *emptyFiles) announceClose(m *marker) {
	m.announceMu.Lock()
	defer m.announceMu.Unlock()
	closed := e.takeClose(m)
	if closed == nil || e.ctx.Err() != nil || !e.isEmptyMarker(m.ino) {
		return
	}
	op := &statepb.Command_SetAttr{SetAttr: &statepb.SetAttr{Ino: m.ino, ByWriter: true, Mtime: closed.mtime}}
	if _, err := e.host.Execute(&lockd.Call{Origin: closed.origin}, &statepb.Command{Op: op}); err != nil {
		e.log.Debug("cannot notify watchers of a close", "ino", m.ino, "err", err)
	}
	if closed.mtime != nil {
		e.dropCachedAttr(m.ino) // the origin's mount gets no invalidation
	}
}

// announcePendingClose is called before a file is removed or renamed. Notifications for the close
// of an empty file are rate-limited, so one may still be pending. announcePendingClose sends it
// immediately, so that watchers see the events in order.
func (e *emptyFiles) announcePendingClose(h *fuse.InHeader, ino uint64) {
	if m := e.findMarker(ino); m != nil {
		e.park(h)
		e.announceClose(m)
	}
}

// announcePendingCloses sends all pending notifications that tell watchers that an empty file was
// closed. It is called before the daemon stops serving the mount, and waits for at most
// emptyCloseInterval.
func (e *emptyFiles) announcePendingCloses() {
	var announcing await.Operations
	for _, m := range e.allMarkers() {
		done := announcing.Start(m.ino)
		go func() {
			defer done()
			e.announceClose(m)
		}()
	}
	if done := announcing.AllDone(); done != nil {
		select {
		case <-done:
		case <-time.After(emptyCloseInterval):
		}
	}
}
