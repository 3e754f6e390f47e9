// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "slices"

// longCycles remembers which waits are known to be in a long cycle, during one batch of deadlock
// searches. Without it, a ring of a thousand processes would be found a thousand times. A cycle is
// long if it has more than maxGuessedLinks waits.
//
// The value is true if the wait needs no further search. It is false if a host has declined to
// confirm the cycle, because the wait could still be deadlocked in a different cycle.
type longCycles map[ReportKey]bool

func (c longCycles) add(v *View, links []CycleLink, isUndenied bool) {
	if len(links) > maxGuessedLinks && v.BoundsEntryWork() {
		for i := range links {
			c[links[i].Wait] = isUndenied
		}
	}
}

// addDenied records the long cycles that hosts have declined to confirm because a lock can still be
// released. This keeps searches from finding them again. It skips cycles that depend on queue
// positions or byte ranges, because those may have changed in the meantime.
func (c longCycles) addDenied(v *View) {
	for _, x := range v.suspicions {
		if len(x.Links) > maxGuessedLinks && slices.ContainsFunc(x.Replies, SuspicionReply.canRelease) &&
			!slices.ContainsFunc(x.Links, func(l CycleLink) bool { return l.Cause != CauseLock }) {
			c.add(v, x.Links, false)
		}
	}
}
