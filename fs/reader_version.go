package fs

import (
	"bytes"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/readcursor"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/process"
)

// This file carries out what a read cursor decides; see package readcursor. It also ends a reader's
// version if its process has asked for the latest state, by taking a lock or calling fsync(2).
//
// A request on the reader's own descriptor always ends the version. One on another descriptor ends
// it only for a read that seeks back or follows EOF, which may be meant as a new look at the file.
// A read that simply continues is never affected, or a server's threads would tear each other's
// reads by taking unrelated locks.

// reader is the state of a handle's reads. Its cursor stays empty in mount views that commit each
// write immediately, because programs there expect the behavior of a local disk.
type reader struct {
	cursor readcursor.Cursor
	readAt time.Duration // Host.Now at the last read
	memory memory.Share  // for the cursor's version
}

// cursorRead describes a READ to the cursor. The caller must hold mu.
func (h *handle) cursorRead(in *fuse.ReadIn) readcursor.Read {
	return readcursor.Read{
		Offset:         in.Offset,
		Size:           uint64(in.Size),
		IsPage:         isPageRead(in),
		IsSync:         h.flags&openedSync != 0,
		IsLinearizable: h.fs.options.Linearizable,
	}
}

// relationOf says how a READ relates to the handle's previous one. The caller must hold mu.
func (h *handle) relationOf(in *fuse.ReadIn) readcursor.Relation {
	if h.work == nil {
		return readcursor.Unrelated
	}
	return h.work.reader.cursor.RelationOf(h.cursorRead(in))
}

// continuesRead reports whether a READ starts where the previous one stopped, before EOF.
func (h *handle) continuesRead(in *fuse.ReadIn) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.relationOf(in) == readcursor.Continues
}

// readValue reads from the write buffer if there is one, and otherwise from the version that the
// cursor chooses.
func (h *handle) readValue(buf []byte, in *fuse.ReadIn) (int, fuse.Status) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if v, ok := h.work.uncommittedValue(); ok {
		return copyFrom(buf, h.fs.rules.shownValue(v, false), in.Offset), fuse.OK
	}

	var latest []byte
	if n := h.currentNode(); n != nil {
		latest = h.fs.rules.shownValue(n.Value, n.Invalid)
	} else if relation := h.relationOf(in); relation == readcursor.Unrelated || relation == readcursor.FollowsEOF {
		return 0, fuse.Status(syscall.ESTALE)
	}
	if h.fs.rules.isWriteThrough {
		return copyFrom(buf, latest, in.Offset), fuse.OK
	}

	read := h.cursorRead(in)
	read.Size = uint64(len(buf))
	data, cursor := h.ensureWork().reader.cursor.Serve(read, latest)
	errno := h.setCursor(cursor)
	if errno != 0 {
		if smaller, ok := cursor.WithoutVersion(); ok {
			errno = h.setCursor(smaller)
		}
	}
	// A page read must not fail, because the program would get SIGBUS.
	if errno != 0 && !isPageRead(in) {
		return 0, fuse.Status(errno)
	}
	h.work.reader.readAt = h.fs.host.Now()
	return copy(buf, data), fuse.OK
}

// setCursor charges the cursor's version to the user who opened the handle. If the user cannot
// afford it, setCursor empties the cursor and returns an error. The caller must hold mu.
func (h *handle) setCursor(cursor readcursor.Cursor) syscall.Errno {
	r := &h.ensureWork().reader
	err := h.fs.host.Memory().Share(&r.memory, h.lock.OpenerUID, cursor.Version())
	r.cursor = cursor
	if err != nil {
		r.cursor = readcursor.Cursor{}
	}
	return errno(err, treeCall)
}

// endVersion makes the next READ return the latest value, whatever its offset. The caller must hold
// mu.
func (h *handle) endVersion() {
	if h.work != nil {
		_ = h.setCursor(readcursor.Cursor{}) // needs no memory, so cannot fail
	}
}

// noteSync is called after a byte-range grant or an fsync(2) through the handle.
func (h *handle) noteSync(pid uint32) {
	h.fs.hostMounts.syncTimes.note(pid, h.fs.host.Now())
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endVersion()
}

// endVersionIfSynced ends the version before a READ whose process has asked for the latest state
// since the previous READ. That takes a look into /proc, but only if the result depends on it.
func (h *handle) endVersionIfSynced(in *fuse.ReadIn) {
	readAt, isOutdated := h.mayReadOutdated(in)
	if !isOutdated {
		return
	}
	h.fs.park(&in.InHeader)
	if h.fs.hasAskedForLatest(in.Pid, readAt) {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.endVersion()
	}
}

// hasAskedForLatest reports whether a reading thread has asked for the latest state since the given
// time. On a linearizable mount, pread(2) does so, because it is not how a shell reads its next line.
func (f *FS) hasAskedForLatest(tid uint32, since time.Duration) bool {
	pid := process.Tgid(tid)
	if pid == 0 {
		return false
	}
	if f.options.Linearizable && process.IsReadingAtOffset(tid) {
		return true
	}
	return f.hostMounts.syncTimes.lastOf(pid) > since || f.holdsLockGrantedAfter(pid, since)
}

// mayReadOutdated reports whether a READ seeks back or follows EOF, and would not get the latest
// value. It also returns the time of the previous READ.
func (h *handle) mayReadOutdated(in *fuse.ReadIn) (readAt time.Duration, isOutdated bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if relation := h.relationOf(in); relation != readcursor.SeeksBack && relation != readcursor.FollowsEOF {
		return 0, false
	}
	n := h.currentNode()
	if n == nil {
		return 0, false
	}

	latest := h.fs.rules.shownValue(n.Value, n.Invalid)
	served, _ := h.work.reader.cursor.Serve(h.cursorRead(in), latest)
	fresh, _ := readcursor.Cursor{}.Serve(h.cursorRead(in), latest)
	return h.work.reader.readAt, !bytes.Equal(served, fresh)
}

// holdsLockGrantedAfter reports whether a process holds or has inherited a lock, on any of the
// host's mounts, that was granted after the given time.
//
// A lock that it has released again does not count. Otherwise `echo done >>LOG` in the body of a
// `while read` loop would move the loop to another version.
func (f *FS) holdsLockGrantedAfter(pid uint32, since time.Duration) bool {
	owner := f.host.OwnerOf(pid)
	for file := range process.ReadReferences(pid) {
		for _, mount := range f.hostMounts.all() {
			if file.Dev != mount.dev {
				continue
			}
			for _, h := range mount.handles.ofResource(mount.inoOf(file.Ino)) {
				if h.lock.File == file && f.host.IsGrantedAfter(&h.lock, since) && owner.Has(h.holderDescriptor()) {
					return true
				}
			}
		}
	}
	return false
}
