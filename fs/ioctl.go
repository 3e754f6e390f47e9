package fs

import (
	"errors"
	"math"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/sequencer"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// ioctls checks each ioctl(2) request, makes it wait as an OPEN would, and passes it to the component
// that it concerns.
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

// serveOnHandle passes such an ioctl to the component that it concerns.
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

// ioctlFlags pairs each ioc flag with the corresponding queue flag. The ioc flags that are not
// listed are implemented in this package.
var ioctlFlags = [...]struct {
	ioc   ioc.Flags
	queue queue.Flags
}{
	{ioc.NoQueue, queue.NoQueue}, {ioc.Expedite, queue.Expedite}, {ioc.QueCvt, queue.QueCvt}, {ioc.HeadQue, queue.HeadQue},
	{ioc.AltPR, queue.AltPR}, {ioc.AltCW, queue.AltCW}, {ioc.NoBAST, queue.NoBAST},
	{ioc.NoDlckWt, queue.NoDlckWt}, {ioc.NoDlckBlk, queue.NoDlckBlk}, {ioc.Persistent, queue.Persistent},
}

func toQueueFlags(flags ioc.Flags) (result queue.Flags) {
	for _, f := range ioctlFlags {
		if flags&f.ioc != 0 {
			result |= f.queue
		}
	}
	return result
}

func toIocFlags(flags queue.Flags) (result ioc.Flags) {
	for _, f := range ioctlFlags {
		if flags&f.queue != 0 {
			result |= f.ioc
		}
	}
	return result
}

// toLockRequest converts the fields of r that lock requests and conversions have in common.
func toLockRequest(r ioc.Request) lockd.Request {
	return lockd.Request{
		Mode: queue.Mode(r.Mode), Flags: toQueueFlags(r.Flags), Wait: r.Wait, TTL: r.TTL,
		IgnoresDeadlockWait: r.Flags&ioc.NoDlckTime != 0,
	}
}

func (fl *fileLocks) ioctlRequest(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	r, err := ioc.DecodeRequest(payload)
	if err != nil || r.Mode == 0 {
		return syscall.EINVAL
	}
	if errno := h.lockTurnstile.Enter(c, r.Flags&ioc.NoQueue != 0); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()

	fl.writer.endLostLoan(h)
	request := toLockRequest(r)
	request.Task = r.Task
	if err := fl.requestMode(c, h, request, r.Flags); err != nil {
		return errno(err, lockCall)
	}
	fl.writer.setInvalidatesAtClose(h, r.Flags&ioc.IvClose != 0)
	fl.encodeGrant(h, r, reply)
	return 0
}

func (fl *fileLocks) ioctlConvert(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	r, err := ioc.DecodeRequest(payload)
	if err != nil || r.Mode == 0 || r.Flags&ioc.Adopt != 0 {
		return syscall.EINVAL
	}
	if errno := h.lockTurnstile.Enter(c, r.Flags&ioc.NoQueue != 0); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()

	fl.writer.endLostLoan(h)
	err = fl.convert(c, h, toLockRequest(r), r.Flags&ioc.Async != 0)
	var failed commitFailure
	if errors.As(err, &failed) {
		return failed.errno
	}
	if err != nil {
		return errno(err, lockCall)
	}

	h.setOwnMode(true)
	fl.writer.setInvalidatesAtClose(h, r.Flags&ioc.IvClose != 0)
	fl.encodeGrant(h, r, reply)
	return 0
}

// ioctlCancel withdraws an asynchronous request or conversion. If that leaves the descriptor
// without a lock, the program can use the descriptor to request a new one.
func (fl *fileLocks) ioctlCancel(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeToken(payload); err != nil {
		return syscall.EINVAL
	}
	if errno := h.lockTurnstile.Enter(c, false); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()
	if !fl.host.Cancel(&h.lock) {
		return syscall.EINVAL
	}

	t := ioc.Token{Token: h.lock.Token(), Mode: uint32(h.lock.Mode())}
	if t.Mode == 0 {
		h.setOwnMode(false)
	}
	t.Encode(reply)
	return 0
}

// ioctlEndPersistence turns a persistent lock into an ordinary one, which is released when its
// descriptor is closed.
func (fl *fileLocks) ioctlEndPersistence(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if errno := h.lockTurnstile.Enter(c, false); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()
	if errno := fl.ioctlToken(c, h, payload, reply); errno != 0 {
		return errno
	}
	return errno(fl.host.EndPersistence(c, &h.lock), lockCall)
}

// ioctlRelease commits any buffered writes and releases the lock, just as the last close would.
func (fl *fileLocks) ioctlRelease(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeToken(payload); err != nil {
		return syscall.EINVAL
	}
	if errno := h.lockTurnstile.Enter(c, false); errno != 0 {
		return errno
	}
	defer h.lockTurnstile.Leave()

	if h.isLost(0) { // keep the lost lock, so that later requests also fail
		return syscall.EIO
	}
	if h.lock.Mode().Writes() {
		if failed, is := errors.AsType[commitFailure](fl.mappings.flushMappedWrites(c, h)); is {
			return failed.errno
		}
		done, errno := fl.writer.commitExclusively(c, h)
		defer done()
		if errno != 0 {
			return errno
		}
	}

	fl.writer.lentLoan(h).endUnderLock(c)
	h.releaseLock()
	h.setOwnMode(false)
	ioc.Token{}.Encode(reply)
	return 0
}

// encodeGrant encodes the reply to a successful request or conversion. The reply is a copy of the
// request, updated with the current mode, token and value generation.
func (fl *fileLocks) encodeGrant(h *handle, r ioc.Request, reply []byte) {
	r.Mode, r.Token = uint32(h.lock.Mode()), h.lock.Token()
	if n, generation := h.currentValue(); n != nil {
		r.Generation, r.Valid = generation, !n.Invalid
	}
	r.Encode(reply)
}

func (fl *fileLocks) ioctlToken(_ *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeToken(payload); err != nil {
		return syscall.EINVAL
	}
	s, errno := h.sequencer()
	if errno != 0 {
		return errno
	}
	ioc.Token{Token: s.Token, Mode: uint32(s.Mode)}.Encode(reply)
	return 0
}

func (fl *fileLocks) ioctlSequencer(_ *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeCheck(payload); err != nil {
		return syscall.EINVAL
	}
	s, errno := h.sequencer()
	if errno != 0 {
		return errno
	}
	text := s.String()
	if len(text) > ioc.MaxSequencer {
		return syscall.ENAMETOOLONG
	}
	ioc.Check{Token: s.Token, Text: text}.Encode(reply)
	return 0
}

// ioctlCheck reports whether the lock identified by a sequencer is still held.
func (li *lockInspector) ioctlCheck(c *lockd.Call, payload, reply []byte) syscall.Errno {
	q, err := ioc.DecodeCheck(payload)
	if err != nil {
		return syscall.EINVAL
	}
	s, ok := sequencer.Parse(q.Text)
	if !ok {
		return syscall.EINVAL
	}

	held, newest, err := li.checkSequencer(c, s)
	if err != nil {
		return errno(err, treeCall)
	}
	q.Verdict, q.Token = ioc.Passed, newest
	if held {
		q.Verdict = ioc.Stands
	}
	q.Encode(reply)
	return 0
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

// noticeKinds maps the lock manager's notice kinds to their ioctl equivalents.
var noticeKinds = map[notice.Kind]ioc.Kind{
	notice.Granted: ioc.Granted, notice.Blocking: ioc.Blocking, notice.Converted: ioc.Converted,
	notice.Released: ioc.Released, notice.Deadlock: ioc.Deadlock, notice.Lost: ioc.Lost,
	notice.Value: ioc.ValueChanged, notice.Invalid: ioc.Invalid, notice.Created: ioc.Created,
	notice.Removed: ioc.Removed, notice.Renamed: ioc.Renamed, notice.Jeopardy: ioc.Jeopardy,
	notice.Safe: ioc.Safe, notice.Leader: ioc.Leader, notice.HostJoined: ioc.HostJoined,
	notice.HostLeft: ioc.HostLeft, notice.Overflow: ioc.Overflow, notice.Failed: ioc.Failed,
}

func (ln *lockNotices) ioctlNotice(c *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeNotice(payload); err != nil {
		return syscall.EINVAL
	}
	ln.awaitLossNotice(c, h)
	n, ok := ln.take(h)
	if !ok {
		return syscall.EAGAIN
	}

	a := ioc.Notice{
		Kind: noticeKinds[n.Kind], Mode: uint32(n.Mode), Wanted: uint32(n.Wanted), Token: n.Token, Time: n.Time.UnixNano(),
		Lost: uint32(min(n.dropped, math.MaxUint32)), Left: uint32(n.remaining), Line: n.String(),
		Errno: uint32(errno(n.Err, lockCall)),
	}
	if n.Kind == notice.Blocking && n.By.Host == ln.host.Name() {
		a.PID = n.By.PID
	}
	a.Encode(reply)
	return 0
}

func (fl *fileLocks) ioctlInfo(_ *lockd.Call, h *handle, payload, reply []byte) syscall.Errno {
	if _, err := ioc.DecodeInfo(payload); err != nil {
		return syscall.EINVAL
	}
	// Read the lock first, so that a new grant never comes with the previous holder's value.
	l, hasLock := fl.host.DescribeLock(&h.lock)
	n, generation := h.currentValue()
	if n == nil {
		return syscall.ESTALE
	}
	a := ioc.Info{Ino: h.ino, Generation: generation, Valid: !n.Invalid, View: fl.rules.ioc, Path: fl.host.View().Path(h.ino)}
	if len(a.Path) > ioc.MaxPath {
		return syscall.ENAMETOOLONG
	}

	a.Notices = uint32(fl.notices.count(h))
	if hasLock {
		a.Mode = uint32(l.Mode)
		a.Wanted = uint32(l.Wanted)
		a.Token = l.Token
		a.Since = l.Since.UnixNano()
		a.Flags = toIocFlags(l.Flags)
		switch {
		case l.Wanted == queue.None:
			a.State = ioc.Held
		case l.Mode == queue.None:
			a.State = ioc.Waiting
		default:
			a.State = ioc.Converting
		}
	}
	if h.isLost(0) {
		a.State = ioc.LostLock
	}
	a.Encode(reply)
	return 0
}
