// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "slices"

// longCycles records the waits that one batch of deadlock searches has already found in a cycle of
// more than maxGuessedLinks waits. Without it, a ring of a thousand processes would be found a
// thousand times.
//
// A value of true means that the wait needs no further search. False means that a host has declined
// to confirm a dependency in the cycle, so the wait must still be checked for other cycles.
type longCycles map[ReportKey]bool

func (c longCycles) add(v *View, links []CycleLink, isUndenied bool) {
	if len(links) > maxGuessedLinks && v.BoundsEntryWork() {
		for i := range links {
			c[links[i].Wait] = isUndenied
		}
	}
}

// addDenied adds to c the suspected cycles that a host has declined to confirm because a lock can
// still be released. It adds only cycles of more than maxGuessedLinks waits, each blocked by a
// lock. A cycle that depends on queue positions or byte ranges is left out, because those may have
// changed since the cycle was found.
func (c longCycles) addDenied(v *View) {
	for _, x := range v.suspicions {
		if len(x.Links) > maxGuessedLinks && slices.ContainsFunc(x.Replies, SuspicionReply.canRelease) &&
			!slices.ContainsFunc(x.Links, func(l CycleLink) bool { return l.Cause != CauseLock }) {
			c.add(v, x.Links, false)
		}
	}
}
