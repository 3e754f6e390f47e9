package fs

import (
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/await"
	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
	"github.com/lockfs/lockfs/fs/internal/writebuffer"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// handle is an open file description of the tree, from its OPEN to its RELEASE. It has at most one
// lock.
//
// Its methods are in the files that are named after their requests, such as open.go, flock.go and
// write.go.
//
// Locking order: mu, the Host's own mutex, noticesMu. Neither mu nor noticesMu is held while a
// request waits.
type handle struct {
	fs            *FS
	lock          lockd.Lock
	ino           uint64          // of the resource
	lockTurnstile await.Turnstile // admits one request at a time that changes the lock
	permissions   permission.Set
	openKind      openKind

	// Guarded by mu, which stands behind them so that no bytes are wasted: see TestHandleIsSmall.
	// the lock has a mode that flock(2) converts; false: flock(2) takes and releases the lock
	ownMode  bool
	isClosed bool // guarded by noticesMu instead: later notices are dropped
	// the process that opened, determined by the first grant of a mode that permits writing; 0
	// before
	holderPID uint32
	work      *handleWork // nil before the first read, write or byte-range lock
	mu        sync.Mutex

	noticesMu sync.Mutex
	notices   *notices // nil before the first notice or poll
}

// openKind says how a handle was opened.
type openKind uint8

const (
	openedSync  openKind = 1 << iota // with O_SYNC
	openedEmpty                      // to mark a file that had never had a value
)

// openKindOf returns what the flags of an open alone say.
func openKindOf(flags uint32) openKind {
	if flags&syscall.O_SYNC != 0 {
		return openedSync
	}
	return 0
}

func (h *handle) isSync() bool { return h.openKind&openedSync != 0 }

// handleWork is the work in progress of a handle.
type handleWork struct {
	partialRead  partialRead
	writeBuffer  writebuffer.Buffer
	commitDoneCh chan struct{} // closed at the end of the commit in progress; nil if there is none
	pieces       partialValues
	charge       memory.Charge // for draft and pieces
	readMemory   memory.Share  // for reading
	// owners that took byte-range locks through this handle and have not closed it yet
	rangeOwners []uint64

	pinnedFile *stalecall.PinnedFile // see keepForFlock

	invalidatesAtClose  bool // see ioc.IvClose
	hasLostMappedWrites bool // see saveStores
}

// ensureWork returns the handle's work, to change it. The caller holds mu.
func (h *handle) ensureWork() *handleWork {
	if h.work == nil {
		h.work = &handleWork{charge: memory.Charge{UID: h.lock.OpenerUID}}
	}
	return h.work
}

// uncommittedValue returns the value with the handle's own writes. ok is false if there are none
// and the committed value counts.
func (w *handleWork) uncommittedValue() (value []byte, ok bool) {
	if w == nil {
		return nil, false
	}
	return w.writeBuffer.Value()
}

// writeBufferState returns the state of the draft.
func (w *handleWork) writeBufferState() writebuffer.State {
	if w == nil {
		return writebuffer.None
	}
	return w.writeBuffer.State()
}

// commitDone returns a channel that is closed at the end of the commit in progress, or nil if there
// is none.
func (w *handleWork) commitDone() chan struct{} {
	if w == nil {
		return nil
	}
	return w.commitDoneCh
}

// newHandle returns a handle for an OPEN. The caller adds it to the table of handles.
func (f *FS) newHandle(in *fuse.OpenIn, ino uint64) *handle {
	h := &handle{fs: f, ino: ino, openKind: openKindOf(in.Flags)}
	h.initLock(in.NodeId, in.Pid, f.host.Now())
	h.lock.OpenerUID = in.Uid
	return h
}

// initLock sets the exported fields of the lock, before its first use.
func (h *handle) initLock(node uint64, thread uint32, opened time.Duration) {
	h.lock.Listener = h
	h.lock.File = process.File{Dev: h.fs.dev, Ino: node}
	h.lock.Opener, h.lock.Opened = thread, opened
	h.lock.OutlivesName = h.fs.rules.hasUnlinkedFiles
	h.countAliasOpen(1)
}

// countAliasOpen counts the handle for its alias, if it has one.
func (h *handle) countAliasOpen(by int) {
	if nodeid.IsAlias(h.nodeID()) {
		h.fs.aliases.CountOpen(h.nodeID(), by)
	}
}

// nodeID returns the node id that was opened: for an alias its own.
func (h *handle) nodeID() uint64 { return h.lock.File.Ino }

// noteGrant is called after each grant. The next READ returns the value that came with the grant.
// If the lock permits writing, the process that opened the handle becomes the holder, whose death
// makes the value invalid. In a mount view that commits at once, programs have protocols of their
// own, so a plain flock(2) does not do that.
func (h *handle) noteGrant() {
	writes := h.lock.Mode().Writes() && (!h.fs.rules.isWriteThrough || h.hasOwnMode())
	h.mu.Lock()
	h.resetPartialRead()
	known := h.holderPID != 0
	h.mu.Unlock()
	if h.lock.Mode() != queue.None {
		h.releasePinnedFile()
	}
	if known || !writes {
		return
	}
	holder := h.fs.host.ProcessOf(&h.lock, h.lock.Opener)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.holderPID = holder
}

// currentNode returns the resource's node, or nil if it was removed.
func (h *handle) currentNode() *state.Node { return h.fs.host.View().Node(h.ino) }

// currentValue is currentNode with the generation that programs see.
func (h *handle) currentValue() (n *state.Node, generation uint64) {
	v := h.fs.host.View()
	if n = v.Node(h.ino); n == nil {
		return nil, 0
	}
	return n, v.Generation(n)
}

// writeLimit returns the limit for writes through the handle.
func (h *handle) writeLimit() writebuffer.Limit {
	rules := h.fs.rules
	size := int(h.fs.host.View().Limits().ValueLen)
	if rules.fixedSize != 0 {
		size = min(size, rules.fixedSize)
	}
	return writebuffer.Limit{Size: size, Errno: rules.fullErrno}
}

// isLost reports whether the handle's lock is lost, or byte-range locks that were taken through it
// or by the owner of a request (0: unknown). It reads the clock itself, so it notices an expired
// lease at once. After a loss the handle neither reads nor writes.
func (h *handle) isLost(owner uint64) bool {
	if h.fs.host.CheckLock(&h.lock) != nil {
		return true
	}
	_, err := h.checkRanges(owner)
	return err != nil
}

// checkRead returns the error for a READ of the value, if the handle does not permit it now. owner
// is the owner of byte-range locks that the request names, 0 if it names none.
func (h *handle) checkRead(owner uint64) syscall.Errno {
	mode, ownMode := h.lock.Mode(), h.hasOwnMode()
	switch {
	case h.permissions&permission.Read == 0:
		return syscall.EACCES
	case h.isLost(owner), h.fs.host.CheckLease() != nil:
		return syscall.EIO
	case ownMode && mode == queue.None:
		return h.notGrantedErrno()
	case ownMode && !mode.Reads():
		return syscall.EACCES
	}
	return 0
}

// checkWrite returns the error for a WRITE, if the handle does not permit it now. owner is as for
// checkRead.
func (h *handle) checkWrite(owner uint64) syscall.Errno {
	mode := h.lock.Mode()
	switch {
	case h.permissions&permission.Write == 0:
		return syscall.EACCES
	case h.isLost(owner):
		return syscall.EIO
	case h.fs.rules.isWriteThrough && !h.hasOwnMode():
		return 0
	case mode == queue.None && h.hasOwnMode():
		return h.notGrantedErrno()
	case !mode.Writes():
		return syscall.EACCES
	}
	return 0
}

// notGrantedErrno returns the error for the use of a lock that was requested asynchronously and is
// not granted: EAGAIN while the request waits, and its own error if it failed.
func (h *handle) notGrantedErrno() syscall.Errno {
	h.noticesMu.Lock()
	defer h.noticesMu.Unlock()
	if h.notices != nil && h.notices.requestErr != nil {
		return errno(h.notices.requestErr, lockCall)
	}
	return syscall.EAGAIN
}

func (h *handle) hasOwnMode() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.ownMode
}

func (h *handle) setOwnMode(ownMode bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ownMode = ownMode
}

// setInvalidatesAtClose notes whether the last request or conversion had the flag ioc.IvClose.
func (h *handle) setInvalidatesAtClose(invalidates bool) {
	h.mu.Lock()
	isChanged := invalidates != (h.work != nil && h.work.invalidatesAtClose)
	if isChanged {
		h.ensureWork().invalidatesAtClose = invalidates
		h.updateWorkCharge()
	}
	h.mu.Unlock()
	if isChanged || invalidates {
		h.fs.host.SetInvalidatesOnLoss(&h.lock, invalidates) // the close of a lost lock cannot mark the value
	}
}

// uncommittedSize returns the size of the value with the handle's own writes. ok is false if there
// are none.
func (h *handle) uncommittedSize() (size int, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	v, ok := h.work.uncommittedValue()
	return len(v), ok
}

// setTime notes that a program has set the file's time.
func (h *handle) setTime(mtime int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		h.work.writeBuffer.SetTime(mtime)
	}
}

// discardWriteBuffer drops the uncommitted writes.
func (h *handle) discardWriteBuffer() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		h.work.writeBuffer.Discard()
		h.updateWorkCharge()
	}
}

// addRangeOwner notes that an owner took a byte-range lock through the handle.
func (h *handle) addRangeOwner(owner uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if w := h.ensureWork(); !slices.Contains(w.rangeOwners, owner) {
		w.rangeOwners = append(w.rangeOwners, owner)
	}
}

// removeRangeOwner follows the close by an owner's process, which ends the owner's byte-range
// locks.
func (h *handle) removeRangeOwner(owner uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		h.work.rangeOwners = slices.DeleteFunc(h.work.rangeOwners, func(other uint64) bool { return other == owner })
	}
}
