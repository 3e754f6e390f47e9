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

// This file carries out what a read cursor decides; see package readcursor.

// readState is the state of a handle's reads. handle.mu guards it. Its cursor stays empty in mount
// views that commit each write immediately, because programs there expect the behavior of a local
// disk.
type readState struct {
	cursor       readcursor.Cursor
	cursorMemory memory.Share  // for the cursor's version
	readAt       time.Duration // Host.Now at the last read

	settledGeneration uint64  // see settleRead
	lastReads         readRun // see isRepeatedRingRead
}

// setCursor charges the cursor's version to a user. If the user cannot afford it, setCursor empties
// the cursor and returns an error.
func (r *readState) setCursor(ledger *memory.Ledger, uid uint32, cursor readcursor.Cursor) error {
	err := ledger.Share(&r.cursorMemory, uid, cursor.Version())
	r.cursor = cursor
	if err != nil {
		r.cursor = readcursor.Cursor{}
	}
	return err
}

// cursorRead describes a READ to the cursor. The caller must hold h.mu.
func (vr *valueReader) cursorRead(h *handle, in *fuse.ReadIn) readcursor.Read {
	return readcursor.Read{
		Offset:         in.Offset,
		Size:           uint64(in.Size),
		IsPage:         isPageRead(in),
		IsSync:         h.flags&openedSync != 0,
		IsLinearizable: vr.options.Linearizable,
	}
}

// relationOf says how a READ relates to the handle's previous one. The caller must hold h.mu.
func (vr *valueReader) relationOf(h *handle, in *fuse.ReadIn) readcursor.Relation {
	if h.work == nil {
		return readcursor.Unrelated
	}
	return h.work.cursor.RelationOf(vr.cursorRead(h, in))
}

// continuesRead reports whether a READ starts where the previous one stopped, before EOF.
func (vr *valueReader) continuesRead(h *handle, in *fuse.ReadIn) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return vr.relationOf(h, in) == readcursor.Continues
}

// readValue reads from the write buffer if there is one, and otherwise from the version that the
// cursor chooses.
func (vr *valueReader) readValue(h *handle, buf []byte, in *fuse.ReadIn) (int, fuse.Status) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if v, ok := h.writes().uncommittedValue(); ok {
		return copyFrom(buf, vr.rules.shownValue(v, false), in.Offset), fuse.OK
	}

	var latest []byte
	if n := h.currentNode(); n != nil {
		latest = vr.rules.shownValue(n.Value, n.Invalid)
	} else if relation := vr.relationOf(h, in); relation == readcursor.Unrelated || relation == readcursor.FollowsEOF {
		return 0, fuse.Status(syscall.ESTALE)
	}
	if vr.rules.isWriteThrough {
		return copyFrom(buf, latest, in.Offset), fuse.OK
	}

	read := vr.cursorRead(h, in)
	read.Size = uint64(len(buf))
	data, cursor := h.ensureWork().cursor.Serve(read, latest)
	errno := vr.setCursor(h, cursor)
	if errno != 0 {
		if smaller, ok := cursor.WithoutVersion(); ok {
			errno = vr.setCursor(h, smaller)
		}
	}
	// A page read must not fail, because the program would get SIGBUS.
	if errno != 0 && !isPageRead(in) {
		return 0, fuse.Status(errno)
	}
	h.work.readAt = vr.host.Now()
	return copy(buf, data), fuse.OK
}

// setCursor is like readState.setCursor, for the user who opened the handle. The caller must hold
// h.mu.
func (vr *valueReader) setCursor(h *handle, cursor readcursor.Cursor) syscall.Errno {
	return errno(h.ensureWork().setCursor(vr.host.Memory(), h.lock.OpenerUID, cursor), treeCall)
}

// noteSync is called after a byte-range grant or an fsync(2) through the handle.
func (vr *valueReader) noteSync(h *handle, pid uint32) {
	vr.hostMounts.noteSync(pid)
	vr.unreadFiles.remove(h)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endVersion()
}

// endVersionForField ends the version before a READ that goes back into the previous one to get a
// field. That takes a look into /proc, but only if the result depends on it.
func (vr *valueReader) endVersionForField(h *handle, in *fuse.ReadIn) {
	if !vr.seeksBackIntoReplacedVersion(h, in) || vr.seeksBackToReadOn(h, in) {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endVersion()
}

func (vr *valueReader) seeksBackIntoReplacedVersion(h *handle, in *fuse.ReadIn) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if vr.relationOf(h, in) != readcursor.SeeksBack {
		return false
	}
	n := h.currentNode()
	return n == nil || !bytes.HasPrefix(vr.rules.shownValue(n.Value, n.Invalid), h.work.cursor.Version())
}

// seeksBackToReadOn reports whether a READ that starts within the previous one is a shell's. A shell
// uses read(2), and asks for another block, or for some bytes after the line that it has consumed.
func (vr *valueReader) seeksBackToReadOn(h *handle, in *fuse.ReadIn) bool {
	h.mu.Lock()
	cursor, read := h.work.cursor, vr.cursorRead(h, in)
	h.mu.Unlock()
	isBlock := cursor.IsPassedBy(read)
	if !isBlock && !cursor.StartsLine(read) {
		return false
	}
	vr.park(&in.InHeader)
	call := process.ReadCallOf(in.Pid)
	return call == process.ReadAtPosition || (call == process.UnknownRead && isBlock)
}
