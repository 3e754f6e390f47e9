package fs

import (
	"errors"
	"slices"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/pages"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Writes to a shared mapping stay in the page cache until the kernel writes them back. FUSE does
// not report mmap(2), but every mapped page is read first. A file whose pages were read while it
// was open for writing therefore counts as mapped, and its pages are written back before a lock is
// released.
//
// The kernel sends page requests through any descriptor that has a mapping, so they are redirected
// to the handle that holds the lock (see pageHolder).

// isPageRead reports whether a READ fills the page cache, rather than serving read(2).
func isPageRead(in *fuse.ReadIn) bool { return in.ReadFlags&fuse.READ_LOCKOWNER == 0 }

// mayBeMapped reports whether a file might have a writable memory mapping. If so, the daemon must
// track the pages that the kernel reads, in order to have them written back later.
func (f *FS) mayBeMapped(ino uint64) bool {
	return f.openNodes.HasWriter(ino) && !f.isSharedMemory(ino)
}

// forgetPages is called after the last close of a file on this mount.
func (f *FS) forgetPages(ino uint64) {
	if f.hostMounts.mappedCount.Load() > 0 {
		f.pages.Forget(ino, f.openNodes.IsOpen)
	}
}

// writeBack makes the kernel write back the file's dirty pages on all mounts of the host, and waits
// until it has done so. This includes the pages of the file's aliases, which are separate inodes to
// the kernel. If except is not 0, the inode with that node ID is skipped on the handle's own mount.
//
// The kernel reports any error on the next close(2) or fsync(2). The handle must not be committing
// its value, because the page writes would wait for that commit.
func (h *handle) writeBack(c *lockd.Call, except uint64) {
	if h.fs.hostMounts.mappedCount.Load() == 0 {
		return
	}
	for _, f := range h.fs.hostMounts.all() {
		for node, done := range f.pages.Cached(h.ino) {
			if f != h.fs || node != except {
				c.ParkOnce()
				_ = f.kernel.InvalInode(node, 0, 0) // fails only after unmounting
				done()
			}
		}
	}
}

// flushMappedWrites commits writes made through mappings of the file, and must be called before the
// handle releases a lock. It returns an error if any such writes were lost since the last call. The
// kernel's own report of the loss is unreliable, because it goes only to the first close(2) of any
// duplicate descriptor.
func (h *handle) flushMappedWrites(c *lockd.Call) error {
	if h.fs.hostMounts.mappedCount.Load() == 0 {
		return nil
	}

	h.writeBack(c, 0)
	h.mu.Lock()
	w := h.ensureWork()
	hasPages, hasLost := w.hasMappedWrites(), w.hasLostMappedWrites
	w.hasLostMappedWrites = false
	h.mu.Unlock()

	if hasPages {
		if errno := h.fs.writer.commit(c, h); errno != 0 {
			return commitFailure{errno}
		}
	}
	if hasLost {
		return commitFailure{syscall.EIO}
	}
	return nil
}

// noteLostMappedWrites records on every handle of a file, on all mounts, that mapped writes could
// not be committed.
func (f *FS) noteLostMappedWrites(ino uint64) {
	for _, g := range f.hostMounts.cores() {
		for _, h := range g.handles.ofResource(ino) {
			h.mu.Lock()
			h.ensureWork().hasLostMappedWrites = true
			h.mu.Unlock()
		}
	}
}

// pageHolder chooses the handle through which to serve the kernel's page reads and writes for h's
// file. It prefers a handle with a write lock, and then one with byte-range locks. Failing that, it
// picks a handle that has lost its lock, so that the request is refused. If there is no such handle
// either, it returns h.
func (h *handle) pageHolder() *handle {
	all := append([]*handle{h}, h.fs.handles.ofResource(h.ino)...)
	for _, matches := range []func(*handle) bool{
		func(o *handle) bool { return o.lock.Mode().Writes() },
		func(o *handle) bool {
			session, err := h.fs.rangeOwners.checkRanges(o, 0)
			return session != 0 && err == nil
		},
		func(o *handle) bool { return o.isLost(0) },
	} {
		if i := slices.IndexFunc(all, matches); i >= 0 {
			return all[i]
		}
	}
	return h
}

// readPages handles a READ that fills the page cache of a file that might have a writable mapping.
// Unlike an ordinary read, it records the pages, so that they can be written back later.
func (h *handle) readPages(buf []byte, in *fuse.ReadIn) (int, fuse.Status) {
	n, hasStores := h.pageHolder().readMappedWrites(buf, in.Offset)
	st := fuse.OK
	if !hasStores {
		if in.Flags&syscall.O_ACCMODE == syscall.O_RDWR { // a read-only descriptor may be in sendfile(2)
			h.mu.Lock()
			h.endVersion()
			h.fs.sizes.pin(h)
			h.mu.Unlock()
		}
		n, st = h.readValue(buf, in)
	}
	if st == fuse.OK {
		h.fs.pages.NoteRead(pages.File{Ino: h.ino, Node: in.NodeId, UID: h.lock.OpenerUID}, in.Offset, buf[:n])
	}
	return n, st
}

// readMappedWrites reads from the write buffer, provided that the buffer contains changes made
// through a memory mapping. If there are no such changes, it reads nothing and returns false.
func (h *handle) readMappedWrites(buf []byte, off uint64) (n int, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if v, ok := h.writes().uncommittedValue(); ok && h.work.hasMappedWrites() {
		return copyFrom(buf, v, off), true
	}
	return 0, false
}

// writePages handles a WRITE with which the kernel writes back dirty pages.
func (h *handle) writePages(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (n uint32, st fuse.Status) {
	holder := h.pageHolder()
	switch errno := holder.checkWrite(0); {
	case errno != 0:
		st = fuse.Status(errno)
	case h.fs.rules.isWriteThrough:
		n, st = uint32(len(data)), status(holder.commitMappedWrites(h.fs.call(&in.InHeader, cancel), in, data), treeCall)
	default:
		in.Flags &^= syscall.O_APPEND
		n, st = h.fs.writer.write(holder, cancel, in, data)
	}

	if st != fuse.OK {
		h.fs.noteLostMappedWrites(h.ino)
		h.fs.mappingWarnings.Do(func() {
			h.fs.log.Warn("writes to a shared mapping were lost; they need a quorum, and in the lock view PW or EX through the same mount",
				"path", h.fs.host.View().Path(h.ino), "err", syscall.Errno(st))
		})
	}
	return n, st
}

// maxParallelPageCommits limits how many modified byte ranges are committed concurrently when the
// kernel writes back pages.
const maxParallelPageCommits = 64

// commitMappedWrites commits only those bytes of the written pages that have changed. Another host
// may be writing other bytes of the same page, under its own byte-range lock.
func (h *handle) commitMappedWrites(c *lockd.Call, in *fuse.WriteIn, data []byte) error {
	v := h.fs.host.View()
	session := h.fs.host.Session()
	hasRanges, _ := v.RangeUse(h.ino)
	isOwn := func(gap pages.Span) bool {
		for r := range v.Ranges(h.ino) {
			isGapCovered := r.Start <= gap.Start && gap.End-1 <= r.End
			if r.Session == session && r.Write && isGapCovered {
				return true
			}
		}
		return !hasRanges
	}

	file := pages.File{Ino: h.ino, Node: in.NodeId}
	c.ParkOnce()
	for spans := range slices.Chunk(h.fs.pages.Changes(file, in.Offset, data, isOwn), maxParallelPageCommits) {
		var commits sync.WaitGroup
		errs := make([]error, len(spans))
		for i, s := range spans {
			call := *c
			write := &statepb.Write{Offset: s.Start, Bytes: data[s.Start-in.Offset : s.End-in.Offset]}
			commits.Go(func() {
				errs[i] = h.fs.writer.commitUnbuffered(&call, h, 0, &statepb.Commit{Change: &statepb.Commit_Write{Write: write}})
			})
		}
		commits.Wait()
		if errors.Join(errs...) != nil {
			return errs[slices.IndexFunc(errs, func(err error) bool { return err != nil })]
		}
	}

	h.fs.pages.NoteWrite(file, in.Offset, data)
	return nil
}
