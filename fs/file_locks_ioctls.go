package fs

import (
	"errors"
	"syscall"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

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
