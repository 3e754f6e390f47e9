package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
)

// ioctls checks each ioctl(2) request, makes it wait as an OPEN would, and passes it to the
// component that it concerns.
type ioctls struct {
	*core
	freshness    *freshness
	inspector    *lockInspector
	locks        *fileLocks
	notices      *lockNotices
	reader       *valueReader
	scratchFiles *scratchFiles
	updater      *valueUpdater
	writer       *valueWriter
}

// serve handles an ioctl for h, which is nil if the descriptor has no handle. Like OPEN, it waits
// until writes made through already closed descriptors have been committed, and for pending
// invalidations.
func (ic *ioctls) serve(c *lockd.Call, h *handle, in *fuse.IoctlIn, payload []byte, out *fuse.IoctlOut, reply []byte) fuse.Status {
	if in.Cmd == ioc.CmdLease { // independent of commits and invalidations
		return ic.dispatch(nil, in.Cmd, h, payload, reply)
	}

	// The holder must hear of a loss immediately, so that notice waits for nothing.
	reportsLoss := func() bool { return in.Cmd == ioc.CmdNotice && h.isLost(0) }
	if h != nil && !reportsLoss() {
		if st := ic.await(&in.InHeader, c.Cancel, ic.hostMounts.pendingOps.DoneOf(h.ino)); st != fuse.OK {
			return st
		}
	}
	if st := ic.dispatch(c, in.Cmd, h, payload, reply); st != fuse.OK {
		// A failed update reports which file was at fault, but the kernel copies the reply only if
		// the error is passed in Result.
		if in.Cmd == ioc.CmdUpdate && h != nil && len(payload) == ioc.ValueSize {
			out.Result, st = -int32(st), fuse.OK
		}
		return st
	}

	if in.Cmd == ioc.CmdRelease || reportsLoss() {
		return fuse.OK
	}
	ic.freshness.awaitKernel(&in.InHeader, c.Cancel)
	if h != nil && needsLock(in.Cmd) && h.isLost(0) { // the lease may have expired during the waits
		return fuse.EIO
	}
	return fuse.OK
}

// needsLock reports whether the ioctl must fail if the handle's lock has been lost.
func needsLock(cmd uint32) bool {
	switch cmd {
	case ioc.CmdInfo, ioc.CmdNotice, ioc.CmdCheck, ioc.CmdAlone:
		return false
	}
	return true
}

// dispatch validates the buffer sizes and calls the handler for cmd. The handler decodes
// payload and encodes its result into reply. h is nil for descriptors that have no handle, such as
// those of files in .lockfs.
func (ic *ioctls) dispatch(c *lockd.Call, cmd uint32, h *handle, payload, reply []byte) fuse.Status {
	size := ioc.Size(cmd)
	if size == 0 {
		return fuse.Status(syscall.ENOTTY)
	}
	if len(payload) != size || len(reply) < size {
		return fuse.EINVAL
	}

	reply = reply[:size]
	switch cmd { // these work on any descriptor of the mount
	case ioc.CmdCheck:
		return fuse.Status(ic.inspector.ioctlCheck(c, payload, reply))
	case ioc.CmdAlone:
		return fuse.Status(ic.ioctlSoleReleaser(c, payload, reply))
	}
	if h == nil {
		return fuse.Status(syscall.ENOTTY)
	}
	if cmd != ioc.CmdInfo && cmd != ioc.CmdValueSet && h.borrowedLoan() != nil {
		return fuse.EINVAL // a borrower can only write
	}
	if needsLock(cmd) && cmd != ioc.CmdLease {
		if err := ic.scratchFiles.of(h).makeOrdinary(c, true); err != nil {
			return status(err, lockCall)
		}
	}
	return fuse.Status(ic.serveOnHandle(c, h, cmd, payload, reply))
}

// isHandleIoctl reports whether an ioctl operates on a handle.
func isHandleIoctl(cmd uint32) bool {
	return ioc.Size(cmd) != 0 && cmd != ioc.CmdCheck && cmd != ioc.CmdAlone && cmd != ioc.CmdEntries
}

// serveOnHandle passes an ioctl for a handle to the component that it concerns.
func (ic *ioctls) serveOnHandle(c *lockd.Call, h *handle, cmd uint32, payload, reply []byte) syscall.Errno {
	switch cmd {
	case ioc.CmdRequest:
		return ic.locks.ioctlRequest(c, h, payload, reply)
	case ioc.CmdConvert:
		return ic.locks.ioctlConvert(c, h, payload, reply)
	case ioc.CmdToken:
		return ic.locks.ioctlToken(c, h, payload, reply)
	case ioc.CmdSequencer:
		return ic.locks.ioctlSequencer(c, h, payload, reply)
	case ioc.CmdNotice:
		return ic.notices.ioctlNotice(c, h, payload, reply)
	case ioc.CmdValueGet:
		return ic.reader.ioctlValueGet(c, h, payload, reply)
	case ioc.CmdValueSet:
		return ic.writer.ioctlValueSet(c, h, payload, reply)
	case ioc.CmdInfo:
		return ic.locks.ioctlInfo(c, h, payload, reply)
	case ioc.CmdCancel:
		return ic.locks.ioctlCancel(c, h, payload, reply)
	case ioc.CmdInvalid:
		return ic.writer.ioctlInvalid(c, h, payload, reply)
	case ioc.CmdEndPersistence:
		return ic.locks.ioctlEndPersistence(c, h, payload, reply)
	case ioc.CmdUpdate:
		return ic.updater.ioctlUpdate(c, h, payload, reply)
	case ioc.CmdRelease:
		return ic.locks.ioctlRelease(c, h, payload, reply)
	case ioc.CmdLease:
		return ic.locks.ioctlLease(c, h, payload, reply)
	case ioc.CmdTerms:
		return ic.locks.ioctlHoldOptions(c, h, payload, reply)
	}
	return syscall.ENOTTY
}

// ioctlSoleReleaser records whether the calling thread is the only one that can release its
// process's locks, for use in deadlock detection. See ioc.Alone.
func (ic *ioctls) ioctlSoleReleaser(c *lockd.Call, payload, reply []byte) syscall.Errno {
	a, err := ioc.DecodeAlone(payload)
	if err != nil {
		return syscall.EINVAL
	}
	if ic.host.SetSoleReleaser(c, a.Alone) != nil {
		return syscall.ESRCH
	}
	a.Encode(reply)
	return 0
}
