package fs

import (
	"errors"
	"slices"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/time/rate"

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

// mappings commits what programs write to shared mappings.
type mappings struct {
	*core
	rangeOwners *rangeOwners
	writer      *valueWriter

	pages    pages.Table
	warnings rate.Sometimes
}

// isPageRead reports whether a READ fills the page cache, rather than serving read(2).
func isPageRead(in *fuse.ReadIn) bool { return in.ReadFlags&fuse.READ_LOCKOWNER == 0 }

// mayBeMapped reports whether a file might have a writable memory mapping. If so, the daemon must
// track the pages that the kernel reads, in order to have them written back later.
func (mp *mappings) mayBeMapped(ino uint64) bool {
	return mp.openNodes.HasWriter(ino) && !mp.isSharedMemory(ino)
}

// forgetPages is called after the last close of a file on this mount.
func (mp *mappings) forgetPages(ino uint64) {
	if mp.hostMounts.mappedCount.Load() > 0 {
		mp.pages.Forget(ino, mp.openNodes.IsOpen)
	}
}

// writeBack makes the kernel write back the file's dirty pages on all mounts of the host, and waits
// until it has done so. This includes the pages of the file's aliases, which are separate inodes to
// the kernel. If except is not 0, the inode with that node ID is skipped on the handle's own mount.
//
// The kernel reports any error on the next close(2) or fsync(2). The handle must not be committing
// its value, because the page writes would wait for that commit.
func (mp *mappings) writeBack(c *lockd.Call, h *handle, except uint64) {
	if mp.hostMounts.mappedCount.Load() != 0 {
		mp.hostMounts.writeBack(c, h, except)
	}
}

// writeBackOnMount is the part of writeBack that concerns this mount.
func (mp *mappings) writeBackOnMount(c *lockd.Call, h *handle, except uint64) {
	for node, done := range mp.pages.Cached(h.ino) {
		if node != except || !h.isOn(mp.core) {
			c.ParkOnce()
			_ = mp.kernel.InvalInode(node, 0, 0) // fails only after unmounting
			done()
		}
	}
}

// writeBackAtClose writes back mapped pages before a FLUSH releases the byte-range locks that
// protect them. The kernel has already done so for the node that is being closed.
func (mp *mappings) writeBackAtClose(h *handle, cancel <-chan struct{}, in *fuse.FlushIn) {
	if mp.hostMounts.mappedCount.Load() == 0 {
		return
	}
	if h.lock.Mode().Writes() || mp.rangeOwners.hasRanges(h, in.LockOwner) {
		mp.writeBack(mp.call(&in.InHeader, cancel), h, in.NodeId)
	}
}

// hasPages reports whether the kernel may have mapped pages of a file on this mount.
func (mp *mappings) hasPages(ino uint64) bool {
	for range mp.pages.Cached(ino) {
		return true
	}
	return false
}

// notePageRead records the pages that a READ has given to the kernel.
func (mp *mappings) notePageRead(h *handle, in *fuse.ReadIn, data []byte) {
	mp.pages.NoteRead(pages.File{Ino: h.ino, Node: in.NodeId, UID: h.lock.OpenerUID}, in.Offset, data)
}

// flushMappedWrites commits writes made through mappings of the file, and must be called before the
// handle releases a lock. It returns an error if any such writes were lost since the last call. The
// kernel's own report of the loss is unreliable, because it goes only to the first close(2) of any
// duplicate descriptor.
func (mp *mappings) flushMappedWrites(c *lockd.Call, h *handle) error {
	if mp.hostMounts.mappedCount.Load() == 0 {
		return nil
	}

	mp.writeBack(c, h, 0)
	h.mu.Lock()
	w := h.ensureWork()
	hasPages, hasLost := w.hasMappedWrites(), w.hasLostMappedWrites
	w.hasLostMappedWrites = false
	h.mu.Unlock()

	if hasPages {
		if errno := mp.writer.commit(c, h); errno != 0 {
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
func (mp *mappings) noteLostMappedWrites(ino uint64) {
	for _, g := range mp.hostMounts.cores() {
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
func (mp *mappings) pageHolder(h *handle) *handle {
	all := append([]*handle{h}, mp.handles.ofResource(h.ino)...)
	for _, matches := range []func(*handle) bool{
		func(o *handle) bool { return o.lock.Mode().Writes() },
		func(o *handle) bool {
			session, err := mp.rangeOwners.checkRanges(o, 0)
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

// readMappedWrites reads from the write buffer, provided that the buffer contains changes made
// through a memory mapping. If there are no such changes, it reads nothing and returns false.
func (mp *mappings) readMappedWrites(h *handle, buf []byte, off uint64) (n int, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if v, ok := h.writes().uncommittedValue(); ok && h.work.hasMappedWrites() {
		return copyFrom(buf, v, off), true
	}
	return 0, false
}

// writePages handles a WRITE with which the kernel writes back dirty pages.
func (mp *mappings) writePages(h *handle, cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (n uint32, st fuse.Status) {
	holder := mp.pageHolder(h)
	switch errno := holder.checkWrite(0); {
	case errno != 0:
		st = fuse.Status(errno)
	case mp.rules.isWriteThrough:
		n, st = uint32(len(data)), status(mp.commitMappedWrites(mp.call(&in.InHeader, cancel), holder, in, data), treeCall)
	default:
		in.Flags &^= syscall.O_APPEND
		n, st = mp.writer.write(holder, cancel, in, data)
	}

	if st != fuse.OK {
		mp.noteLostMappedWrites(h.ino)
		mp.warnings.Do(func() {
			mp.log.Warn("writes to a shared mapping were lost; they need a quorum, and in the lock view PW or EX through the same mount",
				"path", mp.host.View().Path(h.ino), "err", syscall.Errno(st))
		})
	}
	return n, st
}

// maxParallelPageCommits limits how many modified byte ranges are committed concurrently when the
// kernel writes back pages.
const maxParallelPageCommits = 64

// commitMappedWrites commits only those bytes of the written pages that have changed. Another host
// may be writing other bytes of the same page, under its own byte-range lock.
func (mp *mappings) commitMappedWrites(c *lockd.Call, h *handle, in *fuse.WriteIn, data []byte) error {
	v := mp.host.View()
	session := mp.host.Session()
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
	for spans := range slices.Chunk(mp.pages.Changes(file, in.Offset, data, isOwn), maxParallelPageCommits) {
		var commits sync.WaitGroup
		errs := make([]error, len(spans))
		for i, s := range spans {
			call := *c
			write := &statepb.Write{Offset: s.Start, Bytes: data[s.Start-in.Offset : s.End-in.Offset]}
			commits.Go(func() {
				errs[i] = mp.writer.commitUnbuffered(&call, h, 0, &statepb.Commit{Change: &statepb.Commit_Write{Write: write}})
			})
		}
		commits.Wait()
		if errors.Join(errs...) != nil {
			return errs[slices.IndexFunc(errs, func(err error) bool { return err != nil })]
		}
	}

	mp.pages.NoteWrite(file, in.Offset, data)
	return nil
}

func (mp *mappings) exportTo(h *Handover) { h.Pages = mp.pages.Export() }

func (mp *mappings) importFrom(h *Handover) {
	for _, entry := range h.Pages {
		mp.pages.Import(entry)
	}
}
