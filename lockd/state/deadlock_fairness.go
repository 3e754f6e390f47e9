// Frozen: the results and steps of this file belong to the format level. See "Caveats" in doc.go.

package state

import (
	"cmp"
	"slices"
)

// One user can make thousands of deadlocks at once. With [View.BoundsEntryWork], that of another
// user neither waits for their searches, nor finds the list of suspicions full.

const (
	// Beyond this many suspicions, the room is for users with fewer than fewUserSuspicions.
	maxSharedSuspicions = maxSuspicions * 3 / 4
	fewUserSuspicions   = 32
)

// HasManySuspicions reports whether the waits of a user are in a crowd of suspected cycles.
func (v *View) HasManySuspicions(uid uint32) bool {
	count := 0
	return slices.ContainsFunc(v.suspicions, func(x *Suspicion) bool {
		if first, last := v.usersOf(x); first == uid || last == uid {
			count++
		}
		return count == fewUserSuspicions
	})
}

// usersOf returns the users at the two ends of a cycle. They stand for all, since it may be long.
func (v *View) usersOf(x *Suspicion) (first, last uint32) {
	return v.Report(x.Links[0].Wait).UID, v.Report(x.Links[len(x.Links)-1].Wait).UID
}

// isSweeping reports whether a sweep is due and has room for what it may find. A sweep also makes
// up for the searches that had no room.
func (v *View) isSweeping() bool {
	return v.sweep.passes > 0 && len(v.suspicions)+sweepBatchSize <= maxSharedSuspicions
}

// userSuspicions counts the suspicions of each user during a series of searches, in which none
// ends.
type userSuspicions struct {
	counted int
	byUser  map[uint32]int
}

// hasCapacity reports whether a user may have another suspicion.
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

// orderSearchesByUser puts the searches of users with few of them first.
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
