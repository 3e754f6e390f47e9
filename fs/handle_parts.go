package fs

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd/process"
)

// handleParts are the components that an open handle calls. Only the handle's own methods use these
// pointers, so a component that gets a handle can ask only for what those methods offer.
type handleParts struct {
	*core
	emptyFiles   *emptyFiles
	ephemeral    *ephemeralFiles
	fence        *defaultFence
	freshness    *freshness
	locks        *fileLocks
	mappings     *mappings
	notices      *lockNotices
	rangeLocks   *rangeLocks
	rangeOwners  *rangeOwners
	reader       *valueReader
	scratchFiles *scratchFiles
	sizes        *kernelSizes
	unlinked     *unlinkedFiles
	unreadFiles  *unreadFiles
	writer       *valueWriter

	backgroundOpens openWithdrawer
}

// openWithdrawer is what a placeholder needs from backgroundOpens, which itself makes handles.
type openWithdrawer interface {
	withdraw(fileID uint64) bool
}

// opening describes the open that a handle comes from.
type opening struct {
	node        uint64 // the node ID that was opened
	thread, uid uint32
	flags       uint32 // of open(2)
	openedAt    time.Duration
}

// openingOf describes an OPEN that arrives at the given time.
func openingOf(in *fuse.OpenIn, at time.Duration) opening {
	return opening{node: in.NodeId, thread: in.Pid, uid: in.Uid, flags: in.Flags, openedAt: at}
}

// newHandle returns a handle for a resource. The caller must add it to the handle table.
func (p *handleParts) newHandle(ino uint64, from opening) *handle {
	h := &handle{parts: p, ino: ino, flags: handleFlagsOf(from.flags)}
	h.lock.Listener = h
	if from.node != nodeid.Channel {
		h.lock.File = process.File{Dev: p.dev, Ino: from.node}
	}
	h.lock.Opener = from.thread
	h.lock.OpenerUID = from.uid
	h.lock.Opened = from.openedAt
	h.lock.OutlivesName = p.rules.hasUnlinkedFiles
	h.countAliasOpen(1)
	return h
}

func (p *handleParts) importHandle(x *HandleHandover, uid uint32) *handle {
	h := p.newHandle(x.Ino, opening{node: x.Node, thread: x.Thread, uid: uid, flags: x.Flags, openedAt: x.Opened})
	h.permissions = permission.Set(x.Rights)
	h.holderPID = x.Holder
	h.ownMode = x.OwnMode
	if x.HeirWasKilled {
		h.flags |= heirWasKilled
	}
	if x.ChecksAtClose {
		h.flags |= checksAtClose
	}
	if x.WritesReplace {
		h.flags |= writesReplace
	}
	// The previous daemon may have seen an heir close the descriptor, so assume that it did.
	p.host.NoteHeirClose(&h.lock)
	// The access mode is not handed over, so write permission stands in for it.
	p.openNodes.Add(x.Ino, uid, h.permissions.Includes(permission.Write))
	if h.permissions.Includes(permission.LocksBarred) {
		p.openNodes.CountBarred(x.Ino, 1)
	}

	if x.Batch != nil { // the handle has had a handleWork
		p.sizes.importHandle(h, x)
		p.rangeOwners.importHandle(h, x)
	}
	p.writer.importHandle(h, x)
	p.reader.importHandle(h, x)
	p.notices.importHandle(h, x)

	p.host.ImportLock(&h.lock, x.Ino, x.Lock)
	if h.holderPID == 0 && h.lock.Mode().Writes() {
		h.noteGrant() // granted to a request that the previous daemon never replied to
	}
	p.writer.settleImportedBuffer(h)
	p.reader.trackUnreadFile(h, 0)
	p.scratchFiles.restore(h, x.Scratch)
	return h
}
