// The lists in which locks and waits stand until they are reported.

package lockd

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/internal/intrusive"
)

// unreportedLocks is a list of the locks that are not reported yet, in the order of their grants.
// It is guarded by core.mu.
type unreportedLocks struct{ intrusive.List[Lock] }

func unreportedLinks(l *Lock) *intrusive.Links[Lock] { return &l.links }

// add appends a lock, or moves it to the end.
func (u *unreportedLocks) add(l *Lock) {
	u.drop(l)
	u.PushBack(l, &l.links)
	l.unreported = true
}

// drop removes a lock if it is in the list.
func (u *unreportedLocks) drop(l *Lock) {
	if l.unreported {
		u.Remove(&l.links, unreportedLinks)
		l.unreported = false
	}
}

// takeOlder removes and returns the locks that are to be reported. It returns none unless the
// oldest lock was granted at or before the time first. Otherwise it returns those that were granted
// at or before the time before.
func (u *unreportedLocks) takeOlder(first, before int64) (list []*Lock) {
	if u.First() == nil || u.First().entry.Since > first {
		return nil
	}
	for l := u.First(); l != nil && len(list) < maxLockReports && l.entry.Since <= before; l = u.First() {
		u.drop(l)
		list = append(list, l)
	}
	return list
}

// waitReport is the report of a wait, and its place in a list. It is part of a waiter or of a
// rangeWait.
type waitReport struct {
	lock  *Lock      // that waits; nil: wait is set
	wait  *rangeWait // for a byte range
	list  *waitReportList
	links intrusive.Links[waitReport]

	since int64 // when the wait began
	// the last command that was queued then; the wait is not reported before its answer
	seq               uint64
	id                uint64 // of the report; 0: not reported yet
	share             delayShare
	comparisonDeficit int // see requester; the wait is reported again when the allowance suffices
	// the state lacks the present report, although the wait has an ID
	isOutdated bool

	// What was last reported of its place:
	waitsAt            uint64 // resource at which it waits
	isAmongConversions bool
	rank               int64

	ancestors             []uint32 // of its process
	ancestorLocksListedAt int64    // when the locks of these were last named
}

func (t *waitReport) ino() uint64 {
	if t.lock != nil {
		return t.lock.entry.Ino
	}
	return t.wait.ino
}

func (t *waitReport) uid() uint32 {
	if t.lock != nil {
		return t.lock.entry.UID
	}
	return t.wait.uid
}

// unreportedWaits has a list of waits for each user. The users take turns, since a report can take
// milliseconds and no deadlock is found without it. It is guarded by core.mu.
type unreportedWaits struct {
	lists []*waitReportList // in the order of their turns; any user may take an empty one
}

func (u *unreportedWaits) add(t *waitReport) {
	i := slices.IndexFunc(u.lists, func(w *waitReportList) bool { return w.First() != nil && w.First().uid() == t.uid() })
	if i < 0 {
		i = slices.IndexFunc(u.lists, func(w *waitReportList) bool { return w.First() == nil })
	}
	if i < 0 {
		i, u.lists = len(u.lists), append(u.lists, new(waitReportList))
	}
	u.lists[i].add(t)
}

// hasOlder reports whether the first wait of any user began at or before a time.
func (u *unreportedWaits) hasOlder(before int64) bool {
	return slices.ContainsFunc(u.lists, func(w *waitReportList) bool { return w.First() != nil && w.First().since <= before })
}

// take removes and returns the first wait of the next user for which that is due, or nil.
func (u *unreportedWaits) take(isDue func(*waitReport) bool) *waitReport {
	for i, w := range u.lists {
		if t := w.First(); t != nil && isDue(t) {
			t.drop()
			u.lists = append(slices.Delete(u.lists, i, i+1), w)
			return t
		}
	}
	return nil
}

// waitReportList is a list of waits in the order in which they began. It is guarded by core.mu.
type waitReportList struct {
	intrusive.List[waitReport]
	cursor *waitReport // where a pass over the list continues; nil: none is under way
}

func (w *waitReportList) add(t *waitReport) {
	w.PushBack(t, &t.links)
	t.list = w
}

// drop removes a wait from its list, if it is in one.
func (t *waitReport) drop() {
	w := t.list
	if w == nil {
		return
	}
	if w.cursor == t {
		w.cursor = t.links.Next()
	}
	w.Remove(&t.links, func(t *waitReport) *intrusive.Links[waitReport] { return &t.links })
	t.list = nil
}
