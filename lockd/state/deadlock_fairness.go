// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import (
	"cmp"
	"slices"
)

// One user can create thousands of deadlocks simultaneously. With [View.BoundsEntryWork], this file
// ensures that they neither delay the detection of another user's deadlock nor fill up the list of
// suspicions.

const (
	// Once there are maxSharedSuspicions suspicions, each user is limited to fewUserSuspicions.
	// This keeps one user from filling the list, which holds at most maxSuspicions.
	maxSharedSuspicions = maxSuspicions * 3 / 4
	fewUserSuspicions   = 32
)

// HasManySuspicions reports whether a user has reached the per-user limit on suspected deadlocks
// (fewUserSuspicions).
func (v *View) HasManySuspicions(uid uint32) bool {
	count := 0
	return slices.ContainsFunc(v.suspicions, func(x *Suspicion) bool {
		if first, last := v.usersOf(x); first == uid || last == uid {
			count++
		}
		return count == fewUserSuspicions
	})
}

// usersOf returns the users of the first and last waits in a suspicion's cycle. Only these two
// users have the suspicion counted against their per-user limit, because looking up every wait in a
// long cycle would be slow.
func (v *View) usersOf(x *Suspicion) (first, last uint32) {
	return v.Report(x.Links[0].Wait).UID, v.Report(x.Links[len(x.Links)-1].Wait).UID
}

// isSweeping reports whether a sweep is pending and can continue. A sweep searches for a deadlock
// from every wait, in batches, to make up for searches that were skipped. It pauses while there are
// too many suspicions to add the results of another batch.
func (v *View) isSweeping() bool {
	return v.sweep.passes > 0 && len(v.suspicions)+sweepBatchSize <= maxSharedSuspicions
}

// userSuspicions counts suspicions per user. It is valid for one batch of searches, during which
// suspicions are added but never removed.
type userSuspicions struct {
	counted int
	byUser  map[uint32]int
}

// hasCapacity reports whether the limits on suspicions allow another one to be added for a user.
func (u *userSuspicions) hasCapacity(v *View, uid uint32) bool {
	if !v.BoundsEntryWork() || len(v.suspicions) < maxSharedSuspicions {
		return true
	}
	if u.byUser == nil {
		u.byUser = make(map[uint32]int)
	}
	for _, x := range v.suspicions[u.counted:] {
		first, last := v.usersOf(x)
		u.byUser[first]++
		if last != first {
			u.byUser[last]++
		}
	}
	u.counted = len(v.suspicions)
	return u.byUser[uid] < fewUserSuspicions && len(v.suspicions) < maxSuspicions
}

// orderSearchesByUser sorts the search queue so that users with the fewest pending searches go
// first.
func (s *State) orderSearchesByUser() {
	users, counts := make(map[ReportKey]uint32, len(s.searchQueue)), make(map[uint32]int)
	for _, k := range s.searchQueue {
		if w := s.cur.Report(k); w != nil {
			users[k] = w.UID
			counts[w.UID]++
		}
	}
	if len(counts) > 1 {
		slices.SortStableFunc(s.searchQueue, func(a, b ReportKey) int { return cmp.Compare(counts[users[a]], counts[users[b]]) })
	}
}
