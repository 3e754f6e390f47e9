// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import (
	"cmp"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// This file confirms deadlocks. deadlock_victim.go then chooses the wait that is refused.
//
// A suspicion is a wait cycle found in the reports. Reports can be stale, so every host in the
// cycle must confirm, within the same round, that its links are correct and that none of its
// processes in the cycle can still release the lock involved:
//
//	cycle found ──► CycleSuspected
//	  ├─ all hosts reply "stuck" ──► DeadlockFound: the youngest wait is the victim
//	  ├─ a host replies "not stuck" ──► the suspicion stays, and the search looks for other
//	  │    │                            cycles that avoid the rejected locks or queue positions
//	  │    └─ the same host later replies "stuck" ──► CycleSuspected again, with a new round
//	  ├─ a host whose wait is behind another host's gains a lock
//	  │    ──► CycleSuspected again, with a new round
//	  └─ one of its waits or locks goes away ──► the suspicion is dropped
//
// A wait or lock that existed before the suspicion, and still exists when its host confirms it,
// must have existed throughout. So there was a moment when the whole cycle existed.

// Cause says what blocks a wait in a deadlock cycle.
type Cause uint8

const (
	CauseLock  Cause = iota + 1 // a lock held by the next wait's process
	CauseWait                   // the next wait, which is queued ahead
	CauseRange                  // a byte range held by the next wait's process
)

// CycleLink is one wait in a cycle, together with the lock or wait that blocks it. The owner of
// that blocker is in turn waiting, and its wait is the next link.
type CycleLink struct {
	Wait       ReportKey
	Cause      Cause
	Blocker    ReportKey // the lock or wait; for a byte range only Ino and Session are set
	BlockerPID uint32    // for a byte range, the process that holds it
}

// Suspicion is a suspected deadlock: a wait cycle that the hosts involved have not yet confirmed.
// It is immutable.
type Suspicion struct {
	ID      uint64
	Round   uint64
	Links   []CycleLink // starts with the wait that has the lowest key
	Replies []SuspicionReply
}

// SuspicionReply says whether one host confirms a suspicion. Hosts can be asked about the same
// suspicion several times, and Suspicion.Round counts how often.
type SuspicionReply struct {
	Session uint64
	// Stuck means that the host confirms its part of the cycle. Its waits are blocked as the
	// suspicion says, and none of its processes in the cycle can release the lock involved.
	Stuck bool
	Wrong bool // one of the host's links is incorrect, such as a queue position
	// ReleasableLinks is a bit set of the cycle's locks that can still be released. Bit i stands
	// for the lock in Suspicion.Links[i]. If no bit is set, any of this host's locks in the cycle
	// might be releasable.
	ReleasableLinks uint64
}

// MaxReleasableLinks is the longest cycle that [SuspicionReply.ReleasableLinks] can describe, with
// one bit per wait. For a longer cycle, a host cannot say which of its locks can still be released.
const MaxReleasableLinks = 64

func (a SuspicionReply) canRelease() bool { return !a.Stuck && !a.Wrong }

const (
	maxSuspicions      = 1024
	maxDeadlocks       = 32  // deadlock records kept in the state
	maxDeadlockMembers = 256 // members kept per record
)

// Suspicions returns the suspicions, ordered by ID.
func (v *View) Suspicions() []*Suspicion { return v.suspicions }

// HasDeferredSearch reports whether deadlock detection has unfinished work, for which the leader
// must propose another entry.
func (v *View) HasDeferredSearch() bool { return len(v.deferredSearches) > 0 || v.isSweeping() }

// Suspicion returns the suspicion with this ID, or nil if it no longer exists.
func (v *View) Suspicion(id uint64) *Suspicion {
	i, ok := v.findSuspicion(id)
	if !ok {
		return nil
	}
	return v.suspicions[i]
}

func (v *View) findSuspicion(id uint64) (int, bool) {
	return slices.BinarySearchFunc(v.suspicions, id, func(x *Suspicion, id uint64) int { return cmp.Compare(x.ID, id) })
}

// sessions returns the sessions with a wait or lock in the cycle, in ascending order.
func (x *Suspicion) sessions() (list []uint64) {
	for i := range x.Links {
		list = append(list, x.Links[i].Wait.Session, x.Links[i].Blocker.Session)
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// includes reports whether a report is part of the cycle.
func (x *Suspicion) includes(k ReportKey) bool {
	return slices.ContainsFunc(x.Links, func(l CycleLink) bool { return l.Wait == k || (l.Cause != CauseRange && l.Blocker == k) })
}

// replyOf returns a session's reply in the current round, if it has sent one.
func (x *Suspicion) replyOf(session uint64) (a SuspicionReply, given bool) {
	i := slices.IndexFunc(x.Replies, func(a SuspicionReply) bool { return a.Session == session })
	if i < 0 {
		return SuspicionReply{}, false
	}
	return x.Replies[i], true
}

// addSuspicion adds a suspicion for a cycle, unless there is one already.
func (s *State) addSuspicion(links []CycleLink) {
	// Rotate the cycle into a canonical form, so that duplicates compare equal.
	first := 0
	for i := range links {
		if links[i].Wait.compare(links[first].Wait) < 0 {
			first = i
		}
	}
	links = append(links[first:len(links):len(links)], links[:first]...)

	known := slices.ContainsFunc(s.cur.suspicions, func(x *Suspicion) bool { return slices.Equal(x.Links, links) })
	if known || len(s.cur.suspicions) >= maxSuspicions {
		return
	}

	// IDs are never reused, so a late reply cannot be mistaken for a reply to another suspicion.
	x := &Suspicion{ID: s.entryIndex<<suspicionBits | s.suspicionCount, Round: 1, Links: links}
	s.suspicionCount++
	s.setSuspicions(append(slices.Clone(s.cur.suspicions), x))
	s.emit(Change{Kind: CycleSuspected, ID: x.ID})
}

// A suspicion ID consists of the index of the log entry that created the suspicion, followed by
// suspicionBits low bits. The low bits distinguish suspicions from the same entry.
const suspicionBits = 16

func (s *State) setSuspicions(list []*Suspicion) {
	s.cur.suspicions = list
	s.changedParts |= partRest
}

func (s *State) replaceSuspicion(x *Suspicion) {
	i, _ := s.cur.findSuspicion(x.ID)
	list := slices.Clone(s.cur.suspicions)
	list[i] = x
	s.setSuspicions(list)
}

// dropSuspicionsWith drops the suspicions that include the removed report k, and schedules searches
// for other cycles through their remaining waits.
func (s *State) dropSuspicionsWith(k ReportKey) {
	s.spendSteps(s.cur.linkCount())
	if !slices.ContainsFunc(s.cur.suspicions, func(x *Suspicion) bool { return x.includes(k) }) {
		return
	}

	var rest []*Suspicion
	for _, x := range s.cur.suspicions {
		if !x.includes(k) {
			rest = append(rest, x)
			continue
		}
		s.searchOtherCycles(x)
		s.searchReleasedLocks(x)
	}
	s.setSuspicions(rest)
}

// linkCount returns the total length of all suspected cycles.
func (v *View) linkCount() (n int) {
	for _, x := range v.suspicions {
		n += len(x.Links)
	}
	return n
}

// searchOtherCycles schedules searches for other cycles through the waits of a suspicion.
func (s *State) searchOtherCycles(x *Suspicion) {
	for i := range x.Links {
		if w := s.cur.Report(x.Links[i].Wait); w != nil {
			s.scheduleSearch(w)
		}
	}
}

// rejectedEdges returns the dependencies that hosts have declined to confirm, or nil if there are
// none. A host declines if the blocking lock or byte range can still be released, or if the
// blocking wait is not actually ahead in the queue.
func (s *State) rejectedEdges() (rejected map[waitEdge]bool) {
	for _, x := range s.cur.suspicions {
		for _, a := range x.Replies {
			if a.Stuck {
				continue
			}
			if rejected == nil {
				rejected = make(map[waitEdge]bool)
			}
			for _, i := range x.rejectedLinks(a) {
				edge := x.edge(i)
				rejected[edge] = true
				if a.ReleasableLinks != 0 {
					// Also reject the direct edge between the two waits. Otherwise the same cycle
					// would be found again through their queue positions, and broken immediately.
					rejected[waitEdge{x.Links[i].Wait, edge.to}] = true
				}
			}
		}
	}
	return rejected
}

// selfWaitLock reports whether the cycle has only one wait and one lock, and returns that lock.
// This happens when a process waits for a lock that its ancestor holds, because the ancestor is
// assumed to be waiting for the process to exit.
func (x *Suspicion) selfWaitLock() (lock ReportKey, ok bool) {
	return x.Links[0].Blocker, len(x.Links) == 1 && x.Links[0].Cause == CauseLock
}

// releasableLocks returns locks that deadlock searches can ignore, because they are known to be
// releasable.
//
// They come from suspicions that consist of a single wait and a single lock; see selfWaitLock. If
// the host has replied that this lock can still be released, no other cycle through the lock can be
// a deadlock either. Ignoring it can save thousands of suspicions, for example when a shell holds a
// lock that all its children are waiting for.
func (s *State) releasableLocks() (releasable map[ReportKey]bool) {
	for _, x := range s.cur.suspicions {
		if lock, ok := x.selfWaitLock(); ok && slices.ContainsFunc(x.Replies, SuspicionReply.canRelease) {
			if releasable == nil {
				releasable = make(map[ReportKey]bool)
			}
			releasable[lock] = true
		}
	}
	return releasable
}

// searchReleasedLocks schedules the deadlock searches that the suspicion x may have suppressed.
// Call it when x is dropped, or when a host changes its reply about x.
//
// A suspicion can make searches ignore a lock; see releasableLocks. Cycles through that lock may
// have been missed, so a new search starts from each wait that delays the lock's release.
func (s *State) searchReleasedLocks(x *Suspicion) {
	if lock, ok := x.selfWaitLock(); ok {
		if h := s.cur.Report(lock); h != nil {
			s.scheduleSearches(s.reportIndex.waitsOfHolders(h))
		}
	}
}

// edge returns the edge in the wait-for graph that corresponds to link i.
func (x *Suspicion) edge(i int) waitEdge {
	l := &x.Links[i]
	if l.Cause == CauseWait {
		return waitEdge{l.Wait, l.Blocker}
	}
	return waitEdge{l.Blocker, x.Links[(i+1)%len(x.Links)].Wait}
}

// rejectedLinks returns the indexes of the links in x that a host disputes by declining to confirm
// x. The result is never empty. It is the first non-empty set in this list:
//
//  1. if the host replied Wrong, the links from its waits to the waits ahead of them
//  2. the links listed in ReleasableLinks
//  3. the links to the host's locks and byte ranges
//  4. all links that involve the host's waits (the host will soon report those waits again)
func (x *Suspicion) rejectedLinks(a SuspicionReply) (links []int) {
	for _, denies := range []func(i int, l *CycleLink) bool{
		func(_ int, l *CycleLink) bool { return a.Wrong && l.Cause == CauseWait && l.Wait.Session == a.Session },
		func(i int, _ *CycleLink) bool { return a.ReleasableLinks>>i&1 != 0 },
		func(_ int, l *CycleLink) bool { return l.Cause != CauseWait && l.Blocker.Session == a.Session },
		func(_ int, l *CycleLink) bool { return l.Wait.Session == a.Session || l.Blocker.Session == a.Session },
	} {
		for i := range x.Links {
			if denies(i, &x.Links[i]) {
				links = append(links, i)
			}
		}
		if len(links) > 0 {
			break
		}
	}
	return links
}

// confirmSuspicion records a host's reply to a suspicion, and picks a victim once all hosts have
// confirmed it.
func (s *State) confirmSuspicion(op *statepb.Confirm, done *Change) {
	done.ID = op.Suspicion
	old := s.cur.Suspicion(op.Suspicion)
	switch {
	case old == nil:
		done.Code = NotFound
		return
	case !slices.Contains(old.sessions(), done.Session):
		done.Code = Invalid
		return
	case op.Round != old.Round:
		done.Code = Stale // a new round has started
		return
	}

	was, given := old.replyOf(done.Session)
	if given && (was.Stuck || !op.Stuck) {
		return
	}

	x := *old
	answer := SuspicionReply{Session: done.Session, Stuck: op.Stuck, Wrong: op.Wrong && !op.Stuck}
	if answer.canRelease() && s.cur.BoundsEntryWork() {
		answer.ReleasableLinks = op.FreeLinks
	}

	// A host that replied "not stuck" has changed its mind. The other hosts' replies may be
	// outdated by now, so they must all confirm again in a new round.
	if given {
		x.Round++
		x.Replies = []SuspicionReply{answer}
		s.searchReleasedLocks(old)
	} else {
		x.Replies = append(slices.Clone(old.Replies), answer)
	}

	s.replaceSuspicion(&x)
	switch {
	case !op.Stuck:
		s.searchOtherCycles(&x)
	case x.isConfirmed():
		s.chooseVictim(&x)
	case given:
		s.emit(Change{Kind: CycleSuspected, ID: x.ID})
	}
}

// restartRounds asks hosts to confirm suspicions again after a session has gained a lock on ino. It
// affects only cycles in which that session is queued for ino behind another host. The grant could
// have broken such a cycle, so a confirmation from before the grant cannot be trusted.
func (s *State) restartRounds(ino, session uint64) {
	s.spendSteps(s.cur.linkCount())
	doubtful := func(l CycleLink) bool {
		return l.Cause == CauseWait && l.Wait.Session == session && l.Blocker.Session != session && s.cur.Report(l.Wait).WaitsAt == ino
	}
	for _, old := range s.cur.suspicions {
		if !slices.ContainsFunc(old.Links, doubtful) {
			continue
		}
		x := *old
		x.Round++
		x.Replies = slices.DeleteFunc(slices.Clone(old.Replies), func(a SuspicionReply) bool { return a.Stuck })
		s.replaceSuspicion(&x)
		s.emit(Change{Kind: CycleSuspected, ID: x.ID})
	}
}

// isConfirmed reports whether every host in the cycle has confirmed the deadlock in the current
// round of replies.
func (x *Suspicion) isConfirmed() bool {
	return !slices.ContainsFunc(x.sessions(), func(session uint64) bool {
		a, _ := x.replyOf(session)
		return !a.Stuck
	})
}
