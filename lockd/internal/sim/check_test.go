package sim

import (
	"slices"
	"strconv"

	"github.com/lockfs/lockfs/lockd/queue"
)

// grantedToken is the latest fencing token issued for a resource, and the lock that got it.
type grantedToken struct {
	value uint64
	lock  *lock
}

// checkStep checks the invariants after an event.
func (s *sim) checkStep() {
	for _, h := range s.hosts {
		if !h.up || (!h.needsCheck && s.Events%1024 > 0) {
			continue
		}
		h.needsCheck = false
		if err := h.table.Check(); err != nil {
			s.failf("%s: %v", h.name, err)
		}
		h.checkBlockingNotices()
	}
	s.checkProgress()
	if s.grantsSinceCheck {
		s.grantsSinceCheck = false
		s.checkExclusion()
	}
	if s.entriesSinceCheck >= 16 {
		s.entriesSinceCheck = 0
		s.checkHostLocks()
		if h := s.hosts[s.Events%len(s.hosts)]; h.up {
			h.checkUsage()
		}
		if err := s.raft.state.Check(); err != nil {
			s.failf("state: %v", err)
		}
	}
}

// heldLock is a lock that a process believes it holds.
type heldLock struct {
	lock *lock
	path []uint64 // from the root to its resource
}

// checkExclusion checks mutual exclusion across all hosts. Different processes must not hold
// conflicting locks or intents. A single process must not hold conflicting locks on the same
// resource.
func (s *sim) checkExclusion() {
	var all []heldLock
	for _, h := range s.hosts {
		switch {
		case !h.up:
			continue
		case s.now >= h.pausedUntil:
			h.tickIfDue() // lets the host notice an expired lease
		case h.localTime() >= h.lease.End():
			continue // on resuming, it will first notice that its lease has expired
		}
		for l := range h.table.AllLocks() {
			if l.Mode != queue.None {
				all = append(all, heldLock{l.User.(*lock), h.view.Ancestors(nil, l.Ino)})
			}
		}
	}

	for i, a := range all {
		if len(a.path) == 0 {
			s.failf("%v is held, but inode %d is not there", a.lock, a.lock.Ino)
		}
		s.checkPersistence(a)
		s.checkGuarded(a.lock)
		v := s.raft.view
		if n := v.Node(a.lock.Ino); n != nil && !v.HasSlots(n) {
			a.lock.slotPath = "" // the slots in this directory have moved out of it
		}
		if path := v.Path(a.lock.Ino); a.lock.slotPath != "" && path != a.lock.slotPath {
			s.failf("%v is held, and the slot %s is at %q now", a.lock, a.lock.slotPath, path)
		}
		for _, b := range all[i+1:] {
			if x, y, ino := findConflict(a, b); ino != 0 {
				s.failf("%s:%v has %v and %s:%v has %v: %v and %v of inode %d are incompatible",
					a.lock.proc.h.name, a.lock, a.lock.Mode, b.lock.proc.h.name, b.lock, b.lock.Mode, x, y, ino)
			}
		}
	}
}

// findConflict returns a resource at which a and b conflict, and their modes there. ino is 0 if
// they do not conflict.
func findConflict(a, b heldLock) (x, y queue.Mode, ino uint64) {
	own := a.lock.proc == b.lock.proc
	for _, ino := range a.path {
		if !slices.Contains(b.path, ino) {
			continue
		}
		x, y := a.lock.modeAt(ino), b.lock.modeAt(ino)
		if (ino == a.lock.Ino && ino == b.lock.Ino) || !own {
			if !queue.Compatible(x, y) {
				return x, y, ino
			}
		}
	}
	return 0, 0, 0
}

// modeAt returns the mode that the lock holds at ino, which must be the locked resource or one of
// its ancestors. At an ancestor, that mode is an intent.
func (k *lock) modeAt(ino uint64) queue.Mode {
	if ino == k.Ino {
		return k.Mode
	}
	return k.Mode.Intent()
}

// checkToken checks that the fencing tokens of PW and EX grants increase across all hosts.
func (s *sim) checkToken(k *lock) {
	if !k.Mode.Writes() {
		return
	}
	last := s.tokens[k.Ino]
	if k.Token < last.value || (k.Token == last.value && last.lock != k && (k.job == nil || k.job != last.lock.job)) {
		s.failf("%s: %v has token %d.%d, but %v had %d.%d before", k.proc.h.name, k, k.Token>>20, k.Token&(1<<20-1),
			last.lock, last.value>>20, last.value&(1<<20-1))
	}
	s.tokens[k.Ino] = grantedToken{k.Token, k}
}

// checkValue checks that a holder of PR or stronger sees the newest value. It tolerates an outdated
// generation if the holder's host has yet to apply a rename or link of the file. Those operations
// can increase the generation even while the file is locked.
func (s *sim) checkValue(k *lock) {
	if k.Mode < queue.PR {
		return
	}
	mine, newest := k.proc.h.view.Node(k.Ino), s.raft.view.Node(k.Ino)
	hasNewPath := func() bool {
		return mine.Generation < newest.Generation &&
			(k.proc.h.view.Path(k.Ino) != s.raft.view.Path(k.Ino) || !slices.Equal(mine.Links, newest.Links))
	}
	if mine == nil || newest == nil || (mine.Generation != newest.Generation && !hasNewPath()) || string(mine.Value) != string(newest.Value) {
		s.failf("%s: %v has %v and sees %+v, the newest is %+v", k.proc.h.name, k, k.Mode, mine, newest)
	}
	if number, _ := strconv.Atoi(string(newest.Value)); s.counters[k.Ino] != nil && number < s.counters[k.Ino].done {
		s.failf("%s: %v sees %d after %d acknowledged commits", k.proc.h.name, k, number, s.counters[k.Ino].done)
	}
}

// checkHostLocks checks that each table has the same host locks as its host's copy of the state.
func (s *sim) checkHostLocks() {
	for _, h := range s.hosts {
		if !h.up || h.session == 0 {
			continue
		}
		n := 0
		for r := range h.table.HostLocks() {
			if r.Held != queue.None {
				n++
			}
			if m := h.view.HostLock(r.Ino, h.session); m != r.Held {
				s.failf("%s: inode %d: the table believes in %v, the state has %v", h.name, r.Ino, r.Held, m)
			}
		}
		for x := range h.view.AllHostLocks() {
			if x.Session == h.session && x.Mode != queue.None {
				n--
			}
		}
		if n != 0 {
			s.failf("%s: the state has %d host locks that the table does not know", h.name, -n)
		}
	}
}

// startDraining heals all faults and stops new requests. Processes that are not waiting release
// their locks; the rest keep theirs and continue to wait.
func (s *sim) startDraining() {
	s.tracef("drain")
	s.draining = true
	s.schedule(0, s.revokeLeftLocks)
	for _, h := range s.hosts {
		h.heal()
		for _, p := range h.procs {
			p.releaseLocks()
		}
	}
}

// checkNoWaits checks that no process is still waiting at the end of a run, after all faults have
// been healed. Such a process would be in an undetected deadlock, or waiting although nothing
// blocks it.
func (s *sim) checkNoWaits() {
	var all, stuck []*lock
	for _, h := range s.hosts {
		for _, p := range h.procs {
			for _, k := range p.locks {
				if k.Mode != queue.None {
					all = append(all, k)
				}
			}
			if p.waitingLock != nil {
				stuck = append(stuck, p.waitingLock)
			}
		}
	}

	excluded := func(k *lock) bool {
		return slices.ContainsFunc(all, func(o *lock) bool { return k.isExcludedBy(o) }) ||
			slices.ContainsFunc(stuck, func(o *lock) bool { return k.isBehind(o) })
	}
	for _, k := range stuck {
		if !excluded(k) && !slices.ContainsFunc(stuck, func(o *lock) bool { return o != k && o.WaitsAt() == k.WaitsAt() && excluded(o) }) {
			s.traceLocks(k.proc.h.view.Ancestors(nil, k.Ino))
			s.failf("%s: %v has %v and waits for %v of inode %d at %d, and nobody is in its way",
				k.proc.h.name, k, k.Mode, k.Wanted, k.Ino, k.WaitsAt())
		}
	}

	if len(stuck) > 0 {
		for _, k := range stuck {
			s.traceLocks(k.proc.h.view.Ancestors(nil, k.Ino))
		}
		s.traceReports()
		s.failf("%d requests are in an undetected deadlock", len(stuck))
	}
}

// traceReports logs the reports and suspicions.
func (s *sim) traceReports() {
	for r := range s.raft.view.AllReports() {
		s.tracef("report of %s since entry %d: %v", s.raft.view.HostOf(r.Session), r.FirstIndex, r.ToProto())
	}
	for _, x := range s.raft.view.Suspicions() {
		s.tracef("suspicion %+v", *x)
	}
}

// traceLocks logs the host locks on the given resources, and all local locks and requests.
func (s *sim) traceLocks(inos []uint64) {
	running := slices.DeleteFunc(slices.Clone(s.hosts), func(h *host) bool { return h.table == nil })
	for _, ino := range inos {
		for x := range s.raft.view.HostLocks(ino) {
			s.tracef("state: inode %d: %+v", ino, x)
		}
		for _, h := range running {
			s.tracef("%s: %+v", h.name, h.table.HostLockOf(ino))
		}
	}
	for _, h := range running {
		for l := range h.table.AllLocks() {
			s.tracef("%s: %v of inode %d has %v, waits for %v at %d", h.name, l.User, l.Ino, l.Mode, l.Wanted, l.WaitsAt())
		}
	}
}

// isExcludedBy reports whether the lock o blocks the request k. Their hosts may have different
// views of the tree, so each one's path is taken from its own host's view.
func (k *lock) isExcludedBy(o *lock) bool {
	return k.isExcludedAt(o, k.proc.h.view.Ancestors(nil, k.Ino), o.proc.h.view.Ancestors(nil, o.Ino))
}

// isExcludedAt reports whether the lock o blocks the request k, given the path of each. A path is a
// list of inode numbers that starts at the root. The path of k comes first.
func (k *lock) isExcludedAt(o *lock, path, other []uint64) bool {
	for _, ino := range path {
		want := k.Wanted.Intent()
		if ino == k.Ino {
			want = k.Wanted
		}
		if o != k && slices.Contains(other, ino) && (o.proc != k.proc || (ino == k.Ino && ino == o.Ino)) && !queue.Compatible(want, o.modeAt(ino)) {
			return true
		}
	}
	return false
}

// isBehind reports whether the request k is blocked by an intent of another waiting request, o. It
// ignores intents that would be given up to make way for k. An intent on a directory is given up
// only if both of these are true:
//
//   - The blocked request is a conversion, or comes from another host.
//   - The intent's process holds no lock at or below the directory.
func (k *lock) isBehind(o *lock) bool {
	if o.proc == k.proc {
		return false
	}
	at := k.WaitsAt()
	plain := o.proc.h == k.proc.h && !k.IsConverting() && !k.ownerHoldsAt(at)
	passed := o.proc.h.view.Ancestors(nil, o.WaitsAt())
	if len(passed) == 0 || !slices.Contains(passed[:len(passed)-1], at) || (!plain && !o.ownerHoldsAt(at)) {
		return false
	}
	want := k.Wanted.Intent()
	if at == k.Ino {
		want = k.Wanted
	}
	return !queue.Compatible(want, o.Wanted.Intent())
}

// ownerHoldsAt reports whether the requesting process already has a lock at or below ino. The table
// treats such a process's request as a conversion at ino.
func (k *lock) ownerHoldsAt(ino uint64) bool {
	return slices.ContainsFunc(k.proc.locks, func(l *lock) bool {
		return l.modeAt(ino) >= queue.CR && (l == k || l.Ino != ino || k.Ino != ino) &&
			slices.Contains(k.proc.h.view.Ancestors(nil, l.Ino), ino)
	})
}

// isQuiet reports whether there are no locks, waiters or pending commands, and all old sessions
// have ended and released their locks.
func (s *sim) isQuiet() bool {
	if s.raft.view.HasDeferredWork() {
		return false
	}

	sessions := 0
	for range s.raft.view.Sessions() {
		sessions++
	}
	if sessions != len(s.hosts) || len(orphanLocks(s.raft.view)) > 0 {
		return false
	}
	for _, h := range s.hosts {
		if !h.up || h.session == 0 || h.table.Len() > 0 || len(h.unacked) > 0 {
			return false
		}
	}
	return true
}

// checkFinalState checks, at the end of a run, that no process is waiting, that all hosts have the
// same state, and that the values reflect every acknowledged commit.
func (s *sim) checkFinalState() {
	for _, h := range s.hosts {
		if !h.up || h.session == 0 {
			s.failf("%s is down or has no session at the end of the run", h.name)
		}
		for l := range h.table.AllLocks() {
			s.failf("%s: %v has %v and waits for %v of inode %d at %d", h.name, l.User, l.Mode, l.Wanted, l.Ino, l.WaitsAt())
		}
		if len(h.unacked) > 0 {
			s.failf("%s: %d commands are not answered: %v", h.name, len(h.unacked), h.unacked[0].cmd)
		}
	}

	if !s.isQuiet() {
		s.failf("an old session or an orphan lock remains at the end of the run")
	}

	for _, h := range s.hosts {
		h.applyEntries(len(s.raft.log) - int(h.view.Index()))
	}
	for p := range s.raft.view.AllPersistentLocks() {
		s.failf("no process has the persistent lock %+v", *p)
	}

	want := s.raft.view.Digest()
	for _, h := range s.hosts {
		if h.view.Digest() != want {
			s.failf("%s: final state differs from the leader's", h.name)
		}
	}

	for ino, x := range s.counters {
		n := s.raft.view.Node(ino)
		if n == nil {
			continue
		}
		if number, _ := strconv.Atoi(string(n.Value)); number < x.done || number > x.proposed-x.refused {
			s.failf("inode %d: %d of %d commits were acknowledged and %d refused, and the value is %d", ino, x.done, x.proposed, x.refused, number)
		}
	}

	for x := range s.raft.view.AllHostLocks() {
		if x.Wanted != queue.None {
			s.failf("session %d waits for %v of inode %d in the state", x.Session, x.Wanted, x.Ino)
		}
	}
}
