// This file lists the locks of this host and of other hosts.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// Locks lists the locks and requests of one resource. Unlike [Lister.Locks], it fills in all
// process names.
func (h *Host) Locks(ino uint64) []LockInfo {
	lister := h.NewLister()
	infos := lister.Locks(ino)
	for i := range infos {
		infos[i].Comm = lister.Comm(&infos[i])
	}
	return infos
}

// DescribeLock describes one local lock. ok is false if the lock is neither held nor waiting.
// It does not read /proc, because programs ask for every lock that they take. Comm is therefore
// empty, and Tgid may be 0.
func (h *Host) DescribeLock(l *Lock) (info LockInfo, ok bool) {
	h.lockAndUpdateTime()
	defer h.unlock()
	if !l.entry.IsHeld() && l.wait == nil {
		return LockInfo{}, false
	}
	return h.lockInfo(&l.entry, h.bootWallTime()), true
}

// EachLockMode calls f with the granted mode, requested mode and token of each lock on a resource.
// Locks on other hosts are included if those hosts have reported them, or after AskForHolders.
//
// It also calls f once for each host lock, even one that is only cached. For a host lock, f
// receives None for both modes, and a lower bound for the resource's next token.
//
// EachLockMode does not read /proc. f must not call into the Host.
func (h *Host) EachLockMode(ino uint64, f func(mode, wanted queue.Mode, token uint64)) {
	h.visitInBatches(h.table.LocksOf(ino), func(int) {}, func(t *table.Lock) { f(t.Mode, t.Wanted, t.Token) })

	v, own := h.View(), h.Session()
	for x := range v.HostLocks(ino) {
		if x.Session != state.OrphanHolder {
			f(queue.None, queue.None, x.Token(v.TokenBase()))
		}
	}
	for _, l := range h.holderQueries.UnreportedLocks(v, ino) {
		f(l.Mode, queue.None, l.Token)
	}
	for p := range v.OrphanLocks(ino) {
		f(p.Mode, queue.None, p.Token)
	}
	for _, m := range h.withMember(nil, ino) {
		f(m.Mode, queue.None, m.Token)
	}
	for r := range v.Reports(ino) {
		switch {
		case !isOfOtherHost(v, r, own):
		case r.IsWait():
			f(queue.None, r.Mode, 0)
		default:
			f(r.Mode, queue.None, r.Token)
		}
	}
}

// IsHeld reports whether a resource is locked by a process on any host or by an orphan lock. It
// ignores byte ranges.
func (h *Host) IsHeld(ino uint64) bool { return h.hasLock(ino, false) }

// HasWaiters reports whether a request on any host is waiting for a resource. It ignores byte
// ranges.
func (h *Host) HasWaiters(ino uint64) bool { return h.hasLock(ino, true) }

// hasLock reports whether a resource has a held lock on any host or, if isWaiting is set, whether
// it has a waiting request.
func (h *Host) hasLock(ino uint64, isWaiting bool) bool {
	h.lockAndUpdateTime()
	own := h.session.id()
	use := h.table.UseOf(ino)
	h.unlock()
	hasLocalLock := use.IsHeld
	if isWaiting {
		hasLocalLock = use.HasWaiters
	}
	if hasLocalLock {
		return true
	}

	v := h.View()
	if !isWaiting {
		if n := v.Node(ino); n != nil && n.Member.HoldsName() {
			return true
		}
		for p := range v.PersistentLocks(ino) {
			if p.Session != own { // for our own locks, the table is more up to date
				return true
			}
		}
	}
	for r := range v.Reports(ino) {
		if r.IsWait() == isWaiting && isOfOtherHost(v, r, own) {
			return true
		}
	}
	return false
}

// resourcesPerBatch is the number of resources after which EachLockState releases the mutex.
const resourcesPerBatch = 1024

// EachLockState calls f for each resource that has locks or requests on any host, possibly several
// times for the same resource. It does not read /proc.
func (h *Host) EachLockState(f func(ino uint64, held, waits bool)) {
	var part []table.ResourceUse
	flush := func() {
		for _, use := range part {
			if use.IsHeld || use.HasWaiters {
				f(use.Ino, use.IsHeld, use.HasWaiters)
			}
		}
		part = part[:0]
	}

	h.lockAndUpdateTime()
	own := h.session.id()
	for use := range h.table.Uses() {
		if part = append(part, use); len(part) == resourcesPerBatch {
			h.unlock()
			flush()
			h.mu.Lock()
		}
	}
	h.unlock()
	flush()

	v := h.View()
	for r := range v.AllReports() {
		if isOfOtherHost(v, r, own) {
			f(r.Ino, !r.IsWait(), r.IsWait())
		}
	}
	for p := range v.AllPersistentLocks() {
		f(p.Ino, true, false)
	}
	for n := range v.MemberFiles() {
		if n.Member.HoldsName() {
			f(n.Ino, true, false)
		}
	}
	for ino := range v.RangeFiles() {
		held, waits := v.RangeUse(ino)
		f(ino, held, waits)
	}
}

// IsLocked reports whether a resource has any local lock or request other than the given one.
func (h *Host) IsLocked(ino uint64, except *Lock) bool {
	h.lockAndUpdateTime()
	defer h.unlock()
	for t := range h.table.LocksOf(ino) {
		if t != &except.entry {
			return true
		}
	}
	return false
}

// IsNameLocked reports whether a local lock or request prevents a file from being removed or
// renamed. Such a lock has this effect even in the posix mount view, whose own locks do not. See
// Lock.OutlivesName.
func (h *Host) IsNameLocked(ino uint64) bool {
	h.lockAndUpdateTime()
	defer h.unlock()
	for t := range h.table.LocksOf(ino) {
		if !t.OutlivesName {
			return true
		}
	}
	return false
}

// WriterListener returns the listener that receives notices for the local PW or EX lock on a
// resource. It returns nil if there is no such lock.
func (h *Host) WriterListener(ino uint64) notice.Listener {
	h.lockAndUpdateTime()
	defer h.unlock()
	for t := range h.table.ConflictingLocks(ino, queue.PR) {
		if t.Mode.Writes() {
			return t.User.(*Lock).Listener
		}
	}
	return nil
}

// IsBlocking reports whether l blocks a request on this or another host.
func (h *Host) IsBlocking(l *Lock) bool {
	h.lockAndUpdateTime()
	defer h.unlock()
	for range h.table.ReportedWaitsBlockedBy(&l.entry, h.View()) {
		return true
	}
	return h.table.IsBlocking(&l.entry)
}

// IsAwaited reports whether a request on any host waits for l's own resource, rather than for a
// directory above it.
func (h *Host) IsAwaited(l *Lock) bool {
	h.lockAndUpdateTime()
	defer h.unlock()
	return h.table.IsAwaited(&l.entry)
}

// lockInfo describes a local lock. base is the wall-clock time of boot, which is needed to convert
// the table's timestamps.
func (h *Host) lockInfo(t *table.Lock, base time.Time) LockInfo {
	h.mu.AssertHeld()
	l := t.User.(*Lock)
	info := LockInfo{
		Ino: t.Ino, Host: h.cfg.Name, IsLocal: true, Listener: l.Listener, Mode: t.Mode, Wanted: t.Wanted, Convert: t.IsConverting(), Flags: t.Flags,
		PID: t.PID, Tgid: l.tgid, PseudoPID: l.pseudoPID(), UID: t.UID, Since: base.Add(time.Duration(t.Since)), Token: t.Token, lock: l,
		FirstCommit: l.firstCommitGeneration(), record: h.recordOf(l),
		Task: t.Task, IsLost: l.lost.Load(),
	}
	if t := l.ttl(); t != nil {
		info.TTL = max(t.expiresAt.Sub(h.wallTime()), 1)
	}

	mode := t.Mode
	wanted := t.Wanted
	since := t.Since
	info.isCurrent = func() bool {
		h.lockAndUpdateTime()
		defer h.unlock()
		return t.Mode == mode && t.Wanted == wanted && t.Since == since
	}
	if t.IsWaiting() {
		info.turn = state.LastTurn
		if r := h.waitReportOf(t); r != nil {
			info.turn = r.Turn()
		}
		info.findBlockers = func() (blockedBy, inherits []notice.ProcessIdentity) { return h.findBlockers(l) }
	}
	return info
}

// waitReportOf returns the state's report of a local request, or nil.
func (h *Host) waitReportOf(t *table.Lock) *state.Report {
	return h.View().Report(state.ReportKey{Ino: t.Ino, Session: h.session.id(), ID: h.reporter.WaitID(t)})
}

// NewLister returns a Lister with an empty process cache.
func (h *Host) NewLister() *Lister {
	return &Lister{host: h, tgids: make(map[uint32]uint32), comms: make(map[uint32]string), cmdlines: make(map[uint32]string)}
}
