// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import (
	"cmp"
	"slices"
)

// chooseVictim breaks a confirmed deadlock by choosing its youngest wait to be refused. If the
// queues have changed so that the cycle no longer exists, it drops the suspicion instead.
func (s *State) chooseVictim(x *Suspicion) {
	victim := 0
	for i := range x.Links {
		if !s.isLinkStillValid(&x.Links[i], s.cur.Report(x.Links[(i+1)%len(x.Links)].Wait)) {
			i, _ := s.cur.findSuspicion(x.ID)
			s.setSuspicions(slices.Delete(slices.Clone(s.cur.suspicions), i, i+1))
			s.searchOtherCycles(x)
			return
		}
		if isYounger(s.cur.Report(x.Links[i].Wait), s.cur.Report(x.Links[victim].Wait)) {
			victim = i
		}
	}

	c := s.cur.describeDeadlock(x, victim)
	c.Index, c.Time = s.entryIndex, s.commandTime
	keep := s.cur.deadlocks
	if len(keep) >= maxDeadlocks {
		keep = keep[1:]
	}
	s.cur.deadlocks = append(slices.Clone(keep), c)
	s.changedParts |= partRest

	k := x.Links[victim].Wait
	s.emit(Change{Kind: DeadlockFound, ID: x.ID, Session: k.Session, Ino: k.Ino, Owner: k.ID, Wanted: c.Members[0].Wait.Mode})
	s.dropReport(k)
}

// isYounger reports whether the first request started waiting after the second, according to their
// hosts' clocks.
func isYounger(a, b *Report) bool {
	return cmp.Or(cmp.Compare(a.Since, b.Since), cmp.Compare(a.FirstIndex, b.FirstIndex), cmp.Compare(a.ID, b.ID),
		cmp.Compare(a.Session, b.Session)) > 0
}
