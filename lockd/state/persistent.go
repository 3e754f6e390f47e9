package state

import (
	"cmp"
	"iter"
	"math"
	"slices"
	"unique"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A persistent lock outlives its process. While the process holds it, it is an ordinary lock under
// a session's host locks, except that the state keeps a record of it. Afterwards it becomes an
// orphan lock (orphan_lock.go).
//
//	               Persist                LeaveLock, end of the session
//	ordinary lock ────────► persistent ──────────────────────────────► orphan lock
//	              ◄────────    lock    ◄──────────────────────────────   │ RevokeOrphanLock
//	            EndPersistence                       Adopt               ▼ deleted

// OrphanHolder is the pseudo-session that holds all orphan locks. Like a real session, it has host
// locks on the locked resources and on the directories above them. The queues treat these like any
// other host locks, except that they are never recalled.
const OrphanHolder uint64 = math.MaxUint64

// PersistentKey identifies a persistent lock. A lock gets a new ID when it becomes an orphan. These
// new IDs always increase, so they order orphan locks by age.
type PersistentKey struct{ Ino, Session, ID uint64 }

// PersistentLock records a lock that survives the loss of its process or host. It may still be
// held, or may already be an orphan.
type PersistentLock struct {
	PersistentKey
	Mode    queue.Mode
	Token   uint64
	Since   int64        // when it became persistent or was orphaned, in ns since 1970
	Options *HoldOptions // nil: it is neither a hold nor a keyed lock

	// The process that holds the lock, or last held it.
	Host     string
	PID, UID uint32
	Comm     string
}

// IsOrphan reports whether this is an orphan lock, which no process holds.
func (p *PersistentLock) IsOrphan() bool { return p.Session == OrphanHolder }

// ModeAt returns the mode that the lock holds on ino, which must be its resource or an ancestor:
// Mode on the resource itself, and the matching intent on an ancestor.
func (p *PersistentLock) ModeAt(ino uint64) queue.Mode {
	if ino == p.Ino {
		return p.Mode
	}
	return p.Mode.Intent()
}

func (p *PersistentLock) setHolder(host string, h *statepb.Holder) {
	p.PID, p.UID = h.GetPid(), h.GetUid()
	// Interning the strings saves the garbage collector a cache miss per lock.
	p.Host, p.Comm = unique.Make(host).Value(), unique.Make(string(h.GetComm())).Value()
}

func (p *PersistentLock) key() ReportKey { return ReportKey(p.PersistentKey) }

func (*PersistentLock) withKey(k ReportKey) *PersistentLock {
	return &PersistentLock{PersistentKey: PersistentKey(k)}
}

func newPersistentTree() keyedTree[*PersistentLock] {
	return newKeyedTree(func(a, b *PersistentLock) bool { return a.key().compare(b.key()) < 0 })
}

// PersistentLock returns the persistent lock that k identifies, or nil. The caller must not modify
// the result.
func (v *View) PersistentLock(k PersistentKey) *PersistentLock {
	return v.persistent.Get(ReportKey(k))
}

// PersistentLocks returns the persistent locks on a resource. Those that processes still hold come
// first. The orphan locks follow, in order from oldest to newest.
func (v *View) PersistentLocks(ino uint64) iter.Seq[*PersistentLock] {
	return v.persistentFrom(PersistentKey{Ino: ino})
}

// OrphanLocks returns the orphan locks of a resource, the oldest first.
func (v *View) OrphanLocks(ino uint64) iter.Seq[*PersistentLock] {
	return v.persistentFrom(PersistentKey{Ino: ino, Session: OrphanHolder})
}

// FirstPersistentLocks yields the persistent locks on a resource, up to the given number for each
// session. It omits orphan locks.
func (v *View) FirstPersistentLocks(ino uint64, count int) iter.Seq[*PersistentLock] {
	return func(yield func(*PersistentLock) bool) {
		from, seen := PersistentKey{Ino: ino}, 0
		for {
			p := v.persistent.Next(ReportKey(from))
			if p == nil || p.IsOrphan() || !yield(p) {
				return
			}
			if p.Session != from.Session {
				seen = 0
			}
			from = PersistentKey{Ino: ino, Session: p.Session, ID: p.ID + 1}
			seen++
			if seen == count {
				from.ID = math.MaxUint64
			}
		}
	}
}

// persistentFrom yields the persistent locks on the resource k.Ino in PersistentKey order, starting
// at k.
func (v *View) persistentFrom(k PersistentKey) iter.Seq[*PersistentLock] {
	return func(yield func(*PersistentLock) bool) { v.persistent.ScanFrom(ReportKey(k), yield) }
}

// PersistentLockCount returns the number of persistent locks and orphan locks in the cluster.
func (v *View) PersistentLockCount() int { return v.persistent.Len() }

// AllPersistentLocks returns the persistent locks and orphan locks of all resources.
func (v *View) AllPersistentLocks() iter.Seq[*PersistentLock] {
	return v.persistent.Scan
}

// firstPersistentLock returns the first persistent lock of a session on a resource, or nil.
func (v *View) firstPersistentLock(ino, session uint64) *PersistentLock {
	if p := v.persistent.Next(ReportKey{Ino: ino, Session: session}); p != nil && p.Session == session {
		return p
	}
	return nil
}

func (v *View) hasPersistentLock(ino uint64) bool {
	return v.persistent.Next(ReportKey{Ino: ino}) != nil
}

// modesOnPath yields each resource on which p needs a host lock, with the mode needed there: first
// the intents on its ancestors, from the root down, and then its own resource.
func (v *View) modesOnPath(p *PersistentLock) iter.Seq2[uint64, queue.Mode] {
	return func(yield func(uint64, queue.Mode) bool) {
		var buf [8]uint64
		for _, ino := range v.Ancestors(buf[:0], p.Ino) {
			if mode := p.ModeAt(ino); mode != queue.None && !yield(ino, mode) {
				return
			}
		}
	}
}

// persistentModes counts each session's persistent locks and their intents, by resource and mode.
// The counts determine how far a host lock may be lowered. OrphanHolder is counted like any other
// session.
type persistentModes map[resourceSession][queue.EX + 1]int32

func countPersistentModes(v *View) persistentModes {
	m := make(persistentModes)
	for p := range v.AllPersistentLocks() {
		m.add(v, p, 1)
	}
	return m
}

func (m persistentModes) add(v *View, p *PersistentLock, by int32) {
	for ino, mode := range v.modesOnPath(p) {
		key := resourceSession{ino, p.Session}
		counts := m[key]
		counts[mode] += by
		m[key] = counts
		if slices.Max(counts[:]) == 0 {
			delete(m, key)
		}
	}
}

// neededMode returns the weakest mode that covers a session's persistent locks on ino, including
// the intents of those below ino. The session's host lock must be at least this strong.
func (m persistentModes) neededMode(ino, session uint64) (needed queue.Mode) {
	for mode, count := range m[resourceSession{ino, session}] {
		if count > 0 {
			needed = queue.Join(needed, queue.Mode(mode))
		}
	}
	return needed
}

func (s *State) addPersistent(p *PersistentLock) {
	if p.IsOrphan() && s.persistentModes.neededMode(p.Ino, OrphanHolder) != queue.None {
		s.cur.orphans.add(p)
	}
	if p.isTimed() {
		s.cur.orphans.byExpiry.ReplaceOrInsert(p)
	}
	s.cur.persistent.Set(p)
	s.persistentModes.add(&s.cur, p, 1)
	s.cur.addUsage(p.UID, Usage{PersistentLocks: 1}, 1)
	s.sessionIndex.add(p.Session, p.Ino, 1)
	s.setMark(p.Ino, markPersistent, true)
	s.changedParts |= partPersistent
}

// deletePersistent removes the record of a lock and returns a copy of it. ok is false if there is
// none.
func (s *State) deletePersistent(k PersistentKey) (p PersistentLock, ok bool) {
	old, _ := s.cur.persistent.Delete(ReportKey(k))
	if old == nil {
		return p, false
	}
	if old.IsOrphan() {
		s.cur.orphans.remove(old)
	}
	s.persistentModes.add(&s.cur, old, -1)
	s.cur.addUsage(old.UID, Usage{PersistentLocks: 1}, -1)
	s.sessionIndex.add(k.Session, k.Ino, -1)
	s.setMark(k.Ino, markPersistent, s.cur.hasPersistentLock(k.Ino))
	s.changedParts |= partPersistent
	return *old, true
}

func (s *State) persistLock(op *statepb.Persist, done *Change) {
	done.Ino = op.Ino
	mode := queue.Mode(min(op.Mode, 255))
	key := PersistentKey{Ino: op.Ino, Session: done.Session, ID: uint64(op.Id)}
	terms, areValid := parseHoldOptions(op.Terms)
	if old := s.cur.PersistentLock(key); old != nil && terms != nil {
		areValid = areValid && old.IsHold() && terms.Key == 0
	}
	if !mode.Valid() || op.Id == 0 || len(op.Holder.GetComm()) > maxComm || !areValid {
		done.Code = Invalid
		return
	}

	p, exists := s.deletePersistent(key)
	if !exists {
		uid := op.Holder.GetUid()
		limit := quota.Limit{Total: cmp.Or(op.Limit, s.cur.limits.HostLocks), PerUser: op.UserLimit}
		if s.cur.checkLimit(limit, uid, uint64(s.cur.persistent.Len()), s.cur.UsageOf(uid).PersistentLocks, 1) != OK {
			done.Code = TooMany
			return
		}
		x := s.writableSession(done.Session)
		p = PersistentLock{PersistentKey: key, Since: s.commandTime, Options: terms.forSession(x.TTL)}
		p.setHolder(x.Host, op.Holder)
	} else if terms != nil {
		p.Options = terms
	}

	// If the new mode is refused, keep only what the old and new modes have in common. For a new
	// lock that is None, so nothing is recorded.
	oldMode := p.Mode
	p.Mode, p.Token = mode, op.Token
	done.Code = s.checkPersistable(&p)
	if done.Code != OK {
		p.Mode = queue.Meet(oldMode, mode)
	}
	if p.Mode != queue.None {
		s.addPersistent(&p)
	}
}

// checkPersistable returns OK if p may be recorded as persistent.
//
// A process can hold a directory and a file below it in conflicting modes, but only one of the two
// locks may be persistent. As orphans, they would have no common owner, so each would block any
// request to adopt the other.
func (s *State) checkPersistable(p *PersistentLock) Code {
	if n := s.cur.Node(p.Ino); n == nil || n.IsUnlinked() {
		return NotFound
	}
	for ino, mode := range s.cur.modesOnPath(p) {
		switch {
		case !s.cur.HostLock(ino, p.Session).Covers(mode):
			return NotHolder
		case !queue.Compatible(s.persistentModes.neededMode(ino, p.Session), mode):
			return Deadlock
		}
	}
	return OK
}

func (s *State) endPersistence(op *statepb.EndPersistence, done *Change) {
	done.Ino = op.Ino
	if _, ok := s.deletePersistent(PersistentKey{Ino: op.Ino, Session: done.Session, ID: uint64(op.Id)}); !ok {
		done.Code = NotFound
	}
}
