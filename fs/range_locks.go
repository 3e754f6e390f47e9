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

// rangeLocks serves the requests for byte-range locks, which fcntl(2) makes.
type rangeLocks struct {
	*core
	ephemeral   *ephemeralFiles
	freshness   *freshness
	locks       *fileLocks
	mappings    *mappings
	rangeOwners *rangeOwners
	reader      *valueReader
	unlinked    *unlinkedFiles

	requests byterange.Requests
}

// setRange handles fcntl(2) F_SETLK and F_SETLKW, and their open file description (OFD) variants.
func (rl *rangeLocks) setRange(h *handle, cancel <-chan struct{}, in *fuse.LkIn, wait bool) fuse.Status {
	c := rl.call(&in.InHeader, cancel)
	r := lockd.Range{
		Owner: in.Owner,
		Write: in.Lk.Typ == syscall.F_WRLCK,
		Start: in.Lk.Start,
		End:   in.Lk.End,
		PID:   in.Lk.Pid,
	}

	// Commit mapped writes before an unlock or a downgrade gives up the range that protects them.
	if !r.Write && rl.rangeOwners.hasRanges(h, in.Owner) && rl.mappings.flushMappedWrites(c, h) != nil {
		if in.Lk.Typ == syscall.F_UNLCK {
			rl.unlockRange(c, h, r) // unlock anyway: the program may ignore the error
		}
		return fuse.Status(syscall.ENOLCK)
	}
	if in.Lk.Typ == syscall.F_UNLCK {
		return rl.unlockRange(c, h, r)
	}

	if rl.ephemeral.wouldDeleteReadOnly(h) {
		return readOnlyStatus
	}
	if !rl.mayLockRange(h, r) {
		return fuse.EPERM // programs would take EACCES to mean that the range is locked
	}
	if _, err := rl.rangeOwners.checkRanges(h, in.Owner); err != nil {
		return status(err, rangeCall)
	}
	if rl.mappings.hasSharedMemoryConflict(h.ino, r) {
		return fuse.EAGAIN
	}
	if err := rl.locks.prepareRangeAfterOpen(c, h, in, wait); err != nil {
		return status(err, rangeCall)
	}

	if wait {
		// waited is true if this request was already waiting before a reload. In that case, it must
		// not park here. Parking could let the reload finish, and discard the old wait, before
		// LockRange resumes it.
		var waited bool
		if r, waited = rl.host.HandedOverRange(in.Pid, h.ino, r); !waited {
			c.ParkOnce() // the request waits for the log in any case
			r.OFD = process.WaitsForOFD(in.Pid)
		}
	}
	if rl.host.View().IsFenced(h.ino) {
		c.RangeFile = &h.lock
		c.IsOFD = r.OFD || (!wait && process.WaitsForOFD(in.Pid))
	}
	return rl.acquireRange(c, h, cancel, in, r, wait)
}

// acquireRange requests a byte-range lock that has passed setRange's checks, and records the grant.
func (rl *rangeLocks) acquireRange(c *lockd.Call, h *handle, cancel <-chan struct{}, in *fuse.LkIn, r lockd.Range, wait bool) fuse.Status {
	// Record the owner before the request. If the process is killed while waiting, its close then
	// releases a lock that was granted in the meantime.
	rl.rangeOwners.addToHandle(h, in.Owner)
	rl.rangeOwners.Add(byterange.Owner{Ino: h.ino, ID: in.Owner})
	var session uint64
	err := rl.runUnlessRangesLost(in.Unique, byterange.Process{Ino: h.ino, PID: r.PID}, func() error {
		return rl.unlinked.retryWithRetention(c, h.ino, func() (err error) {
			session, err = rl.host.LockRange(c, h.ino, r, wait)
			return err
		})
	})
	if err != nil {
		return status(err, rangeCall)
	}

	grant := byterange.Grant{Session: session, PID: r.PID, Handle: in.Fh}
	if !rl.rangeOwners.NoteGrant(byterange.Owner{Ino: h.ino, ID: in.Owner}, grant) {
		_ = rl.host.UnlockRange(c, h.ino, r) // the range is eventually unlocked even on error
		return status(lockd.ErrLost, rangeCall)
	}

	// Check again: another host may have locked the file in the meantime. If both did so
	// concurrently, neither keeps its lock.
	if rl.mappings.hasSharedMemoryConflict(h.ino, r) {
		_ = rl.host.UnlockRange(c, h.ino, r)
		return fuse.EAGAIN
	}

	rl.rangeOwners.addToHandle(h, in.Owner)
	rl.reader.noteSync(h, r.PID)
	rl.freshness.awaitKernel(&in.InHeader, cancel)
	return status(rl.host.CheckSession(session), rangeCall)
}

// mayLockRange reports whether the handle has permission for a byte-range lock, according to the
// file's permission bits. The kernel checks only the descriptor's access mode. That is not enough,
// because a user can open an alias for writing without having write permission on the file.
func (rl *rangeLocks) mayLockRange(h *handle, r lockd.Range) bool {
	if r.Write {
		return h.permissions.Includes(permission.Write)
	}
	return h.permissions.Includes(permission.Read) && h.mayLockAsReader(queue.PR)
}

// unlockRange handles F_UNLCK. If the owner's locks were lost with a session, there is nothing to
// release in the cluster. Such an owner is refused new locks until it acknowledges the loss by
// unlocking the whole file.
func (rl *rangeLocks) unlockRange(c *lockd.Call, h *handle, r lockd.Range) fuse.Status {
	k := byterange.Owner{Ino: h.ino, ID: r.Owner}
	if session := rl.rangeOwners.Session(k); session == 0 || rl.host.CheckSession(session) == nil {
		err := rl.host.UnlockRange(c, h.ino, r)
		rl.rangeOwners.NoteUnlock(k, func(session uint64) bool {
			return err == nil && !rl.host.HasRanges(h.ino, r.Owner) && rl.host.CheckSession(session) == nil
		})
		return status(err, rangeCall)
	}
	if r.Start == 0 && r.End >= state.MaxOffset {
		rl.rangeOwners.Remove(k)
	}
	return fuse.OK
}

// checkRanges checks that byte-range locks are still held. It covers those that were taken through
// the handle, and those that the given lock owner (0 if unknown) has on the same file. It returns
// lockd.ErrLost if any are lost. Otherwise it returns the session that holds them, or 0 if there
// are no such locks.
func (ro *rangeOwners) checkRanges(h *handle, owner uint64) (session uint64, err error) {
	if !ro.HasAny() {
		return 0, nil
	}
	for _, owner := range ro.ownersWith(h, owner) {
		s := ro.Session(byterange.Owner{Ino: h.ino, ID: owner})
		if s == 0 {
			continue
		}
		if err := ro.host.CheckSession(s); err != nil {
			return s, err
		}
		session = s
	}
	return session, nil
}

// ownersWith returns the given lock owners, followed by those that have taken byte-range locks
// through the handle.
func (ro *rangeOwners) ownersWith(h *handle, owners ...uint64) []uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.work != nil {
		owners = append(owners, h.work.rangeOwners...)
	}
	return owners
}

// testRange handles F_GETLK. It reports the holder's PID if the holder is on this host, and 0
// otherwise (`lockfs why` shows remote holders). The read is linearizable, because the caller may
// have learned of a lock or its release from another host.
func (rl *rangeLocks) testRange(h *handle, cancel <-chan struct{}, in *fuse.LkIn, out *fuse.LkOut) fuse.Status {
	if err := rl.host.CheckLease(); err != nil {
		return status(lockd.ErrLost, rangeCall)
	}
	if err := rl.host.AwaitLinearizable(rl.call(&in.InHeader, cancel)); err != nil {
		return status(err, rangeCall)
	}

	r := lockd.Range{Owner: in.Owner, Write: in.Lk.Typ == syscall.F_WRLCK, Start: in.Lk.Start, End: in.Lk.End}
	held, host, ok := rl.host.TestRange(h.ino, r)
	if !ok {
		out.Lk = fuse.FileLock{Typ: syscall.F_UNLCK}
		return fuse.OK
	}
	out.Lk = fuse.FileLock{Typ: syscall.F_RDLCK, Start: held.Start, End: held.End}
	if host == rl.host.Name() {
		out.Lk.Pid = held.PID
	}
	if held.Write {
		out.Lk.Typ = syscall.F_WRLCK
	}
	return fuse.OK
}

// dropOwner handles a FLUSH by releasing the byte-range locks of the closing process, as POSIX
// requires on every close. It waits until the release is committed, because programs on any host
// may request the lock as soon as they learn of the close. It does not wait if the process is being
// killed, because without a quorum the process would appear to hang. Open file description (OFD)
// locks are unaffected, because their owner never appears in a FLUSH.
func (ro *rangeOwners) dropOwner(c *lockd.Call, h *handle, owner uint64) {
	ro.removeFromHandle(h, owner)
	if ro.Remove(byterange.Owner{Ino: h.ino, ID: owner}) && ro.host.DropRanges(h.ino, owner) && !process.IsDyingOfSignal(c.PID) {
		_, _ = ro.host.Barrier(c) // without a quorum, the locks are released later
	}
}

// dropAll releases the byte-range locks that remain when a handle is closed. These are the OFD locks,
// which belong to the handle rather than to a process.
func (ro *rangeOwners) dropAll(h *handle) {
	var owners []uint64
	h.mu.Lock()
	if h.work != nil {
		owners, h.work.rangeOwners = h.work.rangeOwners, nil
	}
	h.mu.Unlock()

	for _, owner := range owners {
		ro.Remove(byterange.Owner{Ino: h.ino, ID: owner})
		ro.host.DropRanges(h.ino, owner)
	}
}

// hasRanges reports whether a lock owner has been granted a byte range of the handle's file.
func (ro *rangeOwners) hasRanges(h *handle, owner uint64) bool {
	return ro.Session(byterange.Owner{Ino: h.ino, ID: owner}) != 0
}
