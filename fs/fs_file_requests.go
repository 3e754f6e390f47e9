package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// This file handles the requests that name an open file. Each handler finds the file, and calls it.

// Read handles read(2), and the kernel's own reads into the page cache.
//
// Such a page read has no lock owner. It must not wait for invalidations, because they may be
// waiting for that very page.
func (f *FS) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	file, ok := f.handles.get(in.Fh).(readableFile)
	if !ok {
		return nil, fuse.EBADF
	}
	n, st := file.read(cancel, in, buf[:min(len(buf), int(in.Size))])
	return fuse.ReadResultData(buf[:n]), st
}

// Poll returns the poll(2) events that are currently pending on a descriptor. See [conn.Poller].
func (f *FS) Poll(fh, kh uint64, flags, _ uint32) uint32 {
	for {
		file, ok := f.handles.get(fh).(readableFile)
		if !ok {
			return unix.POLLNVAL
		}
		events := file.poll(kh, flags)
		// If a handle has just replaced its placeholder, it may not have taken over kh.
		if f.handles.get(fh) == file {
			return events
		}
	}
}

// NotePriorityPoll implements [conn.PriorityObserver].
func (f *FS) NotePriorityPoll(fh uint64, thread uint32) {
	if h := f.handles.getHandle(fh); h != nil && h.lock.IsInFenceTable() {
		f.host.AddListener(&h.lock, thread)
	}
}

func (f *FS) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	file, ok := f.handles.get(in.Fh).(writableFile)
	if !ok {
		return 0, fuse.EBADF
	}
	return file.write(cancel, in, data)
}

// CopyFileRange only refuses. After EOPNOTSUPP, the kernel makes the copy, and asks again next time.
func (f *FS) CopyFileRange(cancel <-chan struct{}, in *fuse.CopyFileRangeIn) (uint32, fuse.Status) {
	h := f.handles.getHandle(in.FhIn)
	if h != nil && f.reader.readsWithoutLock(h) && !f.finder.isLockedByCaller(f.call(&in.InHeader, cancel), h) {
		return 0, fuse.EINVAL
	}
	return 0, fuse.Status(syscall.EOPNOTSUPP)
}

// Fallocate is not supported. posix_fallocate(3) falls back to writing zeros.
func (f *FS) Fallocate(<-chan struct{}, *fuse.FallocateIn) fuse.Status {
	return fuse.Status(syscall.EOPNOTSUPP)
}

func (f *FS) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	h := f.handles.getHandle(in.Fh)
	if h == nil {
		return fuse.OK
	}
	return h.sync(cancel, in)
}

// Flush handles one process closing a descriptor.
func (f *FS) Flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	file, ok := f.handles.get(in.Fh).(flushedFile)
	if !ok {
		return fuse.OK
	}
	return file.flush(cancel, in)
}

// Release handles the last close of a descriptor. It must not block.
func (f *FS) Release(_ <-chan struct{}, in *fuse.ReleaseIn) { f.handles.release(in.Fh) }

func (f *FS) ReleaseDir(in *fuse.ReleaseIn) { f.handles.release(in.Fh) }

// OpenFailed closes the file of an OPEN whose reply could not be delivered. The file keeps its old
// value, despite O_TRUNC.
func (f *FS) OpenFailed(_, fh uint64) {
	if h := f.handles.getHandle(fh); h != nil {
		f.fence.forget(h)
		f.writer.abandonWrites(h)
	}
	f.handles.release(fh)
}

// GetLk handles fcntl(2) F_GETLK.
func (f *FS) GetLk(cancel <-chan struct{}, in *fuse.LkIn, out *fuse.LkOut) fuse.Status {
	h := f.handles.getHandle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}
	return f.rangeLocks.testRange(h, cancel, in, out)
}

// SetLk handles flock(2) with LOCK_NB, and fcntl(2) F_SETLK.
func (f *FS) SetLk(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	h := f.handles.getHandle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}
	return h.setLock(cancel, in, false)
}

// SetLkw handles blocking flock(2), and fcntl(2) F_SETLKW.
func (f *FS) SetLkw(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	h := f.handles.getHandle(in.Fh)
	if h == nil {
		return fuse.EBADF
	}
	return h.setLock(cancel, in, true)
}

// Ioctl handles the ioctl(2) requests that package ioc defines.
func (f *FS) Ioctl(cancel <-chan struct{}, in *fuse.IoctlIn, payload []byte, out *fuse.IoctlOut, reply []byte) fuse.Status {
	if h := f.handles.getHandle(in.Fh); h != nil {
		h.noteIoctl(in, payload)
		if errno, isDone := f.backgroundOpens.placeholderIoctl(h, in, reply); isDone {
			return fuse.Status(errno)
		}
	}

	c := f.call(&in.InHeader, cancel)
	file := f.handles.get(in.Fh) // a handle may have replaced the placeholder
	if in.Cmd == ioc.CmdEntries {
		listing, ok := file.(*fixedListing)
		if !ok {
			return fuse.Status(syscall.ENOTTY)
		}
		return fuse.Status(f.control.DescribeEntries(c, in.NodeId, listing.entries, payload, reply))
	}

	var h *handle
	if file, ok := file.(lockingFile); ok {
		var errno syscall.Errno
		if h, errno = file.handleForIoctl(c, in.Cmd); errno != 0 {
			return fuse.Status(errno)
		}
	}
	return f.ioctls.serve(c, h, in, payload, out, reply)
}

// ReadDir lists a directory. It omits the virtual names: .lockfs, aliases and .lock. A real file
// named .lock is listed, however.
func (f *FS) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return f.readEntries(in, out.AddDirEntry)
}

// ReadDirPlus lists a directory and looks up its entries at the same time, which saves `ls -l` one
// request per entry. The kernel keeps sending READDIRPLUS as long as the program keeps accessing
// the entries.
//
// The attributes come from the current state, even if the listing is older. If the kernel cached
// outdated attributes, no invalidation would follow to correct them. An entry gets no attributes if
// its name refers to a different node in the current state, or if the kernel must not cache that
// name.
func (f *FS) ReadDirPlus(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	return f.readEntries(in, func(e fuse.DirEntry) bool {
		view := f.host.View()
		entry := out.AddDirLookupEntry(e)
		if entry == nil {
			return false
		}
		n := view.Node(e.Ino)
		isStillAtName := n != nil && n.Parent == in.NodeId && n.HasName(e.Name)
		if isStillAtName && !view.MayBeEphemeral(n) {
			f.attributes.fillEntry(entry, n.Ino, n)
		}
		return true
	})
}

func (f *FS) readEntries(in *fuse.ReadIn, add addEntry) fuse.Status {
	if in.Offset == 0 {
		if st := f.freshness.awaitIfLinearizable(&in.InHeader); st != fuse.OK {
			return st
		}
	}
	dir, ok := f.handles.get(in.Fh).(listedFile)
	if !ok {
		return fuse.EBADF
	}
	return dir.readDir(in, add)
}
