// This file revokes locks at a user's request.

package lockd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/holders"
	"github.com/lockfs/lockfs/lockd/internal/pending"
	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Revocation identifies a lock to revoke, using the details from a listing.
type Revocation struct {
	LockRef
	PID       uint32 // the thread that requested it, or its process
	PseudoPID uint64 // set if the process is in another PID namespace
	// RangeOwner, if nonzero, selects all byte ranges of that owner instead of a lock on the whole
	// resource.
	RangeOwner uint64
	ReportID   uint64 // selects among identical locks of one process; 0 matches any
	Reason     string // passed to the holder
}

// revokeTimeout is how long to wait for another host to respond to a revocation.
const revokeTimeout = 2 * time.Second

// Revoke takes a lock away from its holder on any host. The holder is notified and its uncommitted
// writes are discarded. If the lock was held in PW or EX, the value is invalidated before the next
// request is granted. Revoke returns ErrNotHeld if the process no longer has the lock. It returns
// ErrHostUnreachable if the holder's host does not respond, in which case the lock lasts until that
// host's session ends.
//
// The holder of a keyed lock is only asked to release it. Revoke returns ErrStillHeld if it has not
// done so within revokeTimeout.
func (h *Host) Revoke(c *Call, l *LockInfo, reason string) error {
	if l.record.Key() != 0 {
		return h.persistent.revokeKeyedLock(c, l.record, reason, false)
	}
	if l.IsOrphan() {
		return h.persistent.revokeOrphanLock(c, l, reason)
	}

	if l.IsMember() {
		return h.revokeMember(c, l.memberFile)
	}

	held, err := h.revokeOnHost(c, l, reason)
	if err != nil {
		return err
	}
	switch isPersistent := l.Flags&queue.Persistent != 0; {
	case held && l.Host == h.cfg.Name:
	case held && isPersistent:
		_, err := h.Barrier(c)
		return err
	case isPersistent:
		return h.persistent.finishRevocation(c, l, reason)
	case !held:
		// The lock may have become a keyed lock since it was listed.
		if l.Host != h.cfg.Name {
			if err := h.AwaitLinearizable(c); err != nil {
				return err
			}
		}
		if p := findRecord(h.View(), l); p.Key() != 0 {
			return h.persistent.revokeKeyedLock(c, p, reason, false)
		}
		return ErrNotHeld
	}
	return nil
}

// revokeOnHost revokes l on the host that holds it, which may be this one. It reports whether the
// lock was held.
func (h *Host) revokeOnHost(c *Call, l *LockInfo, reason string) (held bool, err error) {
	r := Revocation{
		LockRef: LockRef{Ino: l.Ino, Mode: l.Mode, Token: l.Token}, PID: l.PID, PseudoPID: l.PseudoPID, RangeOwner: l.rangeOwner,
		ReportID: l.reportID, Reason: reason,
	}
	if l.Host == h.cfg.Name && (l.IsLocal || l.Flags&queue.Persistent != 0) {
		return h.revokeLocalLock(c, r, l.lock), nil
	}
	c.ParkOnce()
	ctx, cancel := context.WithTimeout(context.Background(), revokeTimeout)
	defer cancel()
	held, err = h.cfg.Log.RevokeLock(ctx, l.Host, r)
	if err != nil {
		h.log.Debug("cannot revoke a lock", "host", l.Host, "err", err)
		return false, fmt.Errorf("%w: %s", ErrHostUnreachable, l.Host)
	}
	return held, nil
}

// findRecord returns the state's record of the persistent lock that l describes, or nil.
func findRecord(v *state.View, l *LockInfo) *state.PersistentLock {
	if p := v.FindOrphanLock(l.Ino, l.Mode, l.Token, l.Tgid); p != nil && p.PID == l.Tgid && p.Host == l.Host {
		return p
	}
	for p := range v.PersistentLocks(l.Ino) {
		isSameGrant := p.Token == l.Token && p.Mode == l.Mode
		isSameHolder := (p.PID == l.Tgid || p.PID == l.PID) && p.Host == l.Host
		if isSameGrant && isSameHolder {
			return p
		}
	}
	return nil
}

// RevokeLocal revokes the local lock that r describes, on behalf of another host. It reports
// whether the lock was held. If that exact lock is gone but the same process holds identical ones,
// one of those is revoked instead.
func (h *Host) RevokeLocal(r Revocation) (held bool) { return h.revokeLocalLock(nil, r, nil) }

// revokeLocalLock implements RevokeLocal, and reports whether the lock was held. If the lock was
// chosen from a listing on this host, the caller also passes the Lock itself; otherwise it passes
// nil.
//
// A revoked PW or EX lock keeps excluding others until its value is marked invalid. revokeLocalLock
// waits briefly for the mark, and for a holder with NoticeGrace, so that the caller's next try-lock
// finds the lock free. It waits for such a holder only once per process, though, so that process's
// other locks become free up to noticeTime after their revocation returns.
//
// A persistent lock could still become an orphan until it is removed from the state. The result is
// therefore true only once that has happened.
func (h *Host) revokeLocalLock(c *Call, r Revocation, listed *Lock) (held bool) {
	if r.RangeOwner != 0 {
		return h.revokeRanges(r, h.processOfCaller(c))
	}

	revoker := h.processOfCaller(c)
	h.lockAndUpdateTime()
	l := h.findLockToRevoke(&r, listed)
	if l == nil {
		l = h.findTerminatingLock(&r)
	}
	if l == nil {
		h.unlock()
		return false
	}

	// A keyed lock is never removed here. If it is marked as revoked, make it an orphan, which is
	// as safe as an outage. See revokeKeyedLock.
	if p := h.recordOf(l); p.Key() != 0 {
		if p.Options.IsRevoked {
			h.revokeLock(l, r.Reason)
		}
		h.unlock()
		return false
	}

	wasPersistent, session := l.entry.IsPersistent(), h.session.id()
	holder := holders.Process{PID: l.tgid, UID: l.entry.UID}
	grantedAt := time.Duration(l.entry.Since)
	var timeout <-chan time.Time // neither a leader's notice time nor a grace period fits into revokeTimeout
	if l.isLeader() || l.records.IsGuarded() {
		timeout = time.After(noticeTime)
	}
	marked := h.revokeAndInvalidate(l, r.Reason, revoker)
	end := l.termination()
	awaitsNotice := end != nil && (end.IsOnlyNotice() || end.IsByDefault()) && h.holders.ClaimNoticeWait(holder, grantedAt)
	h.unlock()
	if marked != nil {
		c.ParkOnce()
		select {
		case <-marked:
		case <-time.After(revokeTimeout / 2):
		}
	}

	if awaitsNotice {
		c.ParkOnce()
		select {
		case <-end.Finished():
		case <-timeout:
		case <-h.stopped:
		}
	}

	if !wasPersistent {
		return true
	}
	_, err := h.proposer.execute(c, newBarrier(), &pendingCommand{Session: session}, waitLimits{timeout: revokeTimeout / 2})
	return err == nil
}

// findTerminatingLock returns the lock that matches r among those whose holder is being terminated,
// or nil.
func (h *Host) findTerminatingLock(r *Revocation) *Lock {
	h.mu.AssertHeld()
	for t := range h.table.HeldLocks(r.Ino) {
		if l := t.User.(*Lock); l.termination() != nil && t.Token == r.Token && r.matchesPID(l) {
			return l
		}
	}
	return nil
}

// matchesPID reports whether r names the thread that requested l, or that thread's process.
func (r *Revocation) matchesPID(l *Lock) bool { return r.PID == l.entry.PID || r.PID == l.tgid }

// findLockToRevoke returns a held lock that matches r, or nil if there is none. A process can hold
// several identical locks, so it prefers the exact one that the user chose to revoke. That lock is
// identified by the last argument or, if that is nil, by r.ReportID.
func (h *Host) findLockToRevoke(r *Revocation, listed *Lock) *Lock {
	h.mu.AssertHeld()
	isMeant := func(l *Lock) bool {
		if l.entry.Ino != r.Ino || !r.isHeldBy(l) {
			return false
		}
		return r.matchesPID(l) && l.pseudoPID() == r.PseudoPID
	}
	if listed == nil && r.ReportID != 0 {
		listed = h.reporter.findHeld(r.Ino, r.ReportID)
	}
	if listed != nil && isMeant(listed) {
		return listed
	}

	// Search the process's locks first if it has fewer locks than the resource does.
	if reported := h.processLocks.requestedBy(r.PID); reported.Len() < h.table.HeldCount(r.Ino) {
		for l := range reported.All {
			if isMeant(l) {
				return l
			}
		}
	}
	for t := range h.table.HeldLocks(r.Ino) {
		if l := t.User.(*Lock); isMeant(l) {
			return l
		}
	}
	return nil
}

// revokeAndInvalidate revokes a lock without leaving an orphan. If the lock's mode allows writing,
// it also invalidates the value. A substitute keeps the lock meanwhile, so that a value committed
// by the next holder is not invalidated by mistake. The returned channel is closed once the value
// has been invalidated, and is nil if no invalidation is needed.
func (h *Host) revokeAndInvalidate(l *Lock, why string, revoker uint32) (marked <-chan struct{}) {
	h.table.EndPersistence(&l.entry)
	h.guardLock(l)
	h.holders.Spare(&l.records, revoker)
	if !l.entry.Mode.Writes() || l.termination() != nil {
		h.revokeLock(l, why)
		return nil
	}
	h.endTerm(l)
	marked = h.invalidateValueUnderLock(l)
	if !l.entry.IsBecomingOrphan() {
		h.markLost(l, h.lockNotice(notice.Lost, l), why)
	}
	return marked
}

// holdUntilApplied proposes cmd and keeps l's resource locked until cmd is applied, even if l is
// released first. It does so by adding a substitute for l to the table. A background goroutine
// releases the substitute after cmd completes, and then closes the returned channel.
//
// The command is queued immediately, so it precedes later commits and the close of the session.
func (h *Host) holdUntilApplied(l *Lock, cmd *statepb.Command) <-chan struct{} {
	h.mu.AssertHeld()
	substitute := l.newSubstitute()
	substitute.lost.Store(true)
	if !h.table.RestoreLock(&substitute.entry, table.HeldLockHandover{Mode: l.entry.Mode, Flags: l.entry.Flags, Since: l.entry.Since, Token: l.entry.Token}) {
		panic("lockfs: the host lock does not cover a lock that is held")
	}

	h.revocations++
	cmd.TimeUnixNs = h.wallTime().UnixNano()
	x := &pendingCommand{Session: h.session.id(), Body: pending.EncodeCommand(cmd)}
	done := x.Await()
	h.proposer.queueCommand(x)

	released := make(chan struct{})
	h.goroutines.Go(func() {
		defer close(released)
		select {
		case <-done: // it fails only with the session, whose loss also invalidates the value
		case <-h.stopped:
		}
		h.mu.Lock()
		defer h.unlock()
		h.revocations--
		h.noteProgress()
		h.table.Release(&substitute.entry)
	})
	return released
}

// OnRangesRevoked registers f to be called when the byte ranges of a POSIX lock owner are revoked.
// It must be called before Start.
//
// f must return the Lock of each descriptor through which the owner locked the ranges. The host
// checks those Locks for a fence or a grace period, which delays the release of the ranges.
func (h *Host) OnRangesRevoked(f func(ino, owner uint64) []*Lock) {
	h.onRangesRevoked = append(h.onRangesRevoked, f)
}

func (h *Host) revokeRanges(r Revocation, revoker uint32) (held bool) {
	for x := range h.View().Ranges(r.Ino) {
		if x.Owner != r.RangeOwner || x.Session != h.Session() {
			continue
		}
		var descriptors []*Lock
		for _, f := range h.onRangesRevoked { // first, so that the owner can write nothing more
			descriptors = append(descriptors, f(r.Ino, r.RangeOwner)...)
		}
		h.mu.Lock()
		defer h.unlock()
		h.publishRevokedRange(r)
		key := holders.RangeOwner{Ino: r.Ino, Owner: r.RangeOwner}
		h.holders.SpareRangeRevoker(key, revoker)
		if !h.holders.RevokeRanges(key, r.Reason, slices.ContainsFunc(descriptors, (*Lock).isOrWillBeTerminated)) {
			h.ranges.unlockAll(key)
		}
		return true
	}
	return false
}

// publishRevokedRange notifies subscribers that byte ranges were revoked. This is the only notice
// that is ever sent about a byte-range lock. The holder of the ranges does not receive it directly,
// as the holder of a Lock would.
func (h *Host) publishRevokedRange(r Revocation) {
	h.notifier.publish(notice.Notice{
		Kind: notice.Lost, Time: h.wallTime(), Ino: r.Ino, Mode: r.Mode, By: notice.ProcessIdentity{Host: h.cfg.Name, PID: r.PID, Unseen: r.PseudoPID},
		Path: h.View().Path(r.Ino), Reason: r.Reason,
	})
}

// RevokeByForce is like Revoke, but removes a keyed lock without waiting for its holder, which may
// keep working.
func (h *Host) RevokeByForce(c *Call, l *LockInfo, reason string) error {
	if l.record.Key() == 0 {
		return h.Revoke(c, l, reason)
	}
	return h.persistent.revokeKeyedLock(c, l.record, reason, true)
}
