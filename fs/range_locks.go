package fs

import (
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/byterange"
	"github.com/lockfs/lockfs/fs/internal/permission"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// setRange answers fcntl(2) F_SETLK and F_SETLKW, and the same for open file descriptions (OFD).
func (h *handle) setRange(cancel <-chan struct{}, in *fuse.LkIn, wait bool) fuse.Status {
	c := h.fs.call(&in.InHeader, cancel)
	r := lockd.Range{
		Owner: in.Owner,
		Write: in.Lk.Typ == syscall.F_WRLCK,
		Start: in.Lk.Start,
		End:   in.Lk.End,
		PID:   in.Lk.Pid,
	}
	if !r.Write && h.fs.rangeOwners.Session(byterange.Owner{Ino: h.ino, ID: in.Owner}) != 0 && h.flushMappedWrites(c) != nil {
		if in.Lk.Typ == syscall.F_UNLCK {
			h.unlockRange(c, r) // a program may ignore the error
		}
		return fuse.Status(syscall.ENOLCK)
	}
	if in.Lk.Typ == syscall.F_UNLCK {
		return h.unlockRange(c, r)
	}
	if h.wouldDeleteReadOnly() {
		return readOnlyStatus
	}
	if !h.mayLockRange(r) {
		return fuse.EPERM // programs take EACCES for a range that is held
	}
	if _, err := h.checkRanges(in.Owner); err != nil {
		return status(err, rangeCall)
	}
	if h.fs.hasSharedMemoryConflict(h.ino, r) {
		return fuse.EAGAIN
	}
	if wait {
		var waited bool // then it must not park before it has its wait again
		if r, waited = h.fs.host.HandedOverRange(in.Pid, h.ino, r); !waited {
			c.ParkOnce() // the request waits for the log in any case
			r.OFD = process.WaitsForOFD(in.Pid)
		}
	}
	if h.fs.host.View().IsFenced(h.ino) {
		c.RangeFile, c.IsOFD = &h.lock, r.OFD || !wait && process.WaitsForOFD(in.Pid)
	}
	// The owner is noted before the request. If its process is killed while it waits, the close
	// then drops a lock that was granted.
	h.addRangeOwner(in.Owner)
	h.fs.rangeOwners.Add(byterange.Owner{Ino: h.ino, ID: in.Owner})
	var session uint64
	err := h.fs.runUnlessRangesLost(in.Unique, byterange.Process{Ino: h.ino, PID: r.PID}, func() error {
		return h.fs.retryWithRetention(c, h.ino, func() (err error) {
			session, err = h.fs.host.LockRange(c, h.ino, r, wait)
			return err
		})
	})
	if err != nil {
		return status(err, rangeCall)
	}
	grant := byterange.Grant{Session: session, PID: r.PID, Handle: in.Fh}
	if !h.fs.rangeOwners.NoteGrant(byterange.Owner{Ino: h.ino, ID: in.Owner}, grant) {
		_ = h.fs.host.UnlockRange(c, h.ino, r) // whatever the answer, the range will be unlocked
		return status(lockd.ErrLost, rangeCall)
	}
	// another host got its lock before or at the same time; in the latter case neither keeps it
	if h.fs.hasSharedMemoryConflict(h.ino, r) {
		_ = h.fs.host.UnlockRange(c, h.ino, r)
		return fuse.EAGAIN
	}
	h.addRangeOwner(in.Owner)
	h.fs.awaitKernel(&in.InHeader, cancel)
	return status(h.fs.host.CheckSession(session), rangeCall)
}

// mayLockRange reports whether the handle has permission for a byte-range lock. The kernel has
// checked the access mode of the descriptor, but an alias can be opened with any.
func (h *handle) mayLockRange(r lockd.Range) bool {
	if r.Write {
		return h.permissions.Includes(permission.Write)
	}
	return h.permissions.Includes(permission.Read) && h.mayLockAsReader(queue.PR)
}

// unlockRange answers F_UNLCK. Lost locks need no unlocking. When the owner unlocks the whole file
// it has noticed the loss, and can take new locks.
func (h *handle) unlockRange(c *lockd.Call, r lockd.Range) fuse.Status {
	k := byterange.Owner{Ino: h.ino, ID: r.Owner}
	if session := h.fs.rangeOwners.Session(k); session == 0 || h.fs.host.CheckSession(session) == nil {
		err := h.fs.host.UnlockRange(c, h.ino, r)
		h.fs.rangeOwners.NoteUnlock(k, func(session uint64) bool {
			return err == nil && !h.fs.host.HasRanges(h.ino, r.Owner) && h.fs.host.CheckSession(session) == nil
		})
		return status(err, rangeCall)
	}
	if r.Start == 0 && r.End >= state.MaxOffset {
		h.fs.rangeOwners.Remove(k)
	}
	return fuse.OK
}

// checkRanges returns ErrLost if byte-range locks are lost that were taken through the handle, or
// on its file by the owner of a request (0: unknown). Otherwise it returns their session, 0 if
// there are none.
func (h *handle) checkRanges(owner uint64) (session uint64, err error) {
	if !h.fs.rangeOwners.HasAny() {
		return 0, nil
	}
	for _, owner := range h.rangeOwnersWith(owner) {
		s := h.fs.rangeOwners.Session(byterange.Owner{Ino: h.ino, ID: owner})
		if s == 0 {
			continue
		}
		if err := h.fs.host.CheckSession(s); err != nil {
			return s, err
		}
		session = s
	}
	return session, nil
}

// rangeOwnersWith returns some owners, and those that have taken byte ranges through the handle.
func (h *handle) rangeOwnersWith(owners ...uint64) []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		owners = append(owners, h.work.rangeOwners...)
	}
	return owners
}

// testRange answers F_GETLK. It returns the process of the lock if that is on this host, else 0.
// (`lockfs why` names it.) The caller may have heard of a lock, or of its end, from another host,
// so the answer is that of the whole cluster at the time of the call.
func (f *FS) testRange(cancel <-chan struct{}, in *fuse.LkIn, out *fuse.LkOut) fuse.Status {
	h, ok := f.handles.get(in.Fh).(*handle)
	if !ok {
		return fuse.EBADF
	}
	if err := f.host.CheckLease(); err != nil {
		return status(lockd.ErrLost, rangeCall)
	}
	if err := f.host.AwaitLinearizable(f.call(&in.InHeader, cancel)); err != nil {
		return status(err, rangeCall)
	}
	r := lockd.Range{Owner: in.Owner, Write: in.Lk.Typ == syscall.F_WRLCK, Start: in.Lk.Start, End: in.Lk.End}
	held, host, ok := f.host.TestRange(h.ino, r)
	if !ok {
		out.Lk = fuse.FileLock{Typ: syscall.F_UNLCK}
		return fuse.OK
	}
	out.Lk = fuse.FileLock{Typ: syscall.F_RDLCK, Start: held.Start, End: held.End}
	if host == f.host.Name() {
		out.Lk.Pid = held.PID
	}
	if held.Write {
		out.Lk.Typ = syscall.F_WRLCK
	}
	return fuse.OK
}

// dropRanges ends the byte-range locks of the owner of a FLUSH, as POSIX demands at every close. It
// waits until the log has released them, since programs on any host may try the lock as soon as
// they hear of the close. For a killed process it does not wait, because without quorum the process
// would seem to hang. The owner of OFD locks never sends a FLUSH of its own.
func (f *FS) dropRanges(c *lockd.Call, h *handle, owner uint64) {
	h.removeRangeOwner(owner)
	if f.rangeOwners.Remove(byterange.Owner{Ino: h.ino, ID: owner}) && f.host.DropRanges(h.ino, owner) && !process.IsDyingOfSignal(c.PID) {
		_, _ = f.host.Barrier(c) // without quorum the locks are released later
	}
}

// dropHandleRanges ends the locks that were taken through a closed handle and belong to it, not to
// a process (OFD).
func (f *FS) dropHandleRanges(ino uint64, owners []uint64) {
	for _, owner := range owners {
		f.rangeOwners.Remove(byterange.Owner{Ino: ino, ID: owner})
		f.host.DropRanges(ino, owner)
	}
}
