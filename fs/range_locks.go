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

// runUnlessRangesLost runs a callback that requests a byte-range lock for the process p. It returns
// lockd.ErrLost if p or its parent has lost its byte-range locks on the file. A loss during the
// wait counts too.
//
// The parent is included because some programs, such as CTDB's helper, verify their lock by having
// a child lock another byte. They notice the loss only if the child's request fails.
func (rl *rangeLocks) runUnlessRangesLost(unique uint64, p byterange.Process, request func() error) error {
	rl.requests.Add(unique, p)
	err := lockd.ErrLost
	if !rl.rangeOwners.hasLostRanges(p) {
		err = request()
	}
	if isEnded := !rl.requests.Remove(unique); isEnded && err != nil {
		return lockd.ErrLost
	}
	return err
}

// cancelLostRangeRequests interrupts the waiting requests of processes whose byte-range locks were
// lost with the session. Some programs verify their lock by periodically locking another byte.
// During a partition, that request waits for the log, so it must be interrupted for the program to
// notice the loss.
func (rl *rangeLocks) cancelLostRangeRequests() {
	for unique, p := range rl.requests.All() {
		if rl.rangeOwners.hasLostRanges(p) && rl.requests.Remove(unique) {
			rl.kernel.Interrupt(unique)
		}
	}
}
