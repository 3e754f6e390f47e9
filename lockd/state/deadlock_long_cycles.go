// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "slices"

// longCycles records the waits that are part of a long cycle that a batch of searches already knows
// about, so that a ring of a thousand processes is not found a thousand times. A wait maps to true
// if no host has rejected any dependency in its cycle.
type longCycles map[ReportKey]bool

func (c longCycles) add(v *View, links []CycleLink, isUndenied bool) {
	if len(links) > maxGuessedLinks && v.BoundsEntryWork() {
		for i := range links {
			c[links[i].Wait] = isUndenied
		}
	}
}

// addDenied records the long cycles that a host has declined to confirm because a lock can still be
// released. It records a cycle only if every wait in it is blocked by a lock, because such a cycle
// cannot be out of date.
func (c longCycles) addDenied(v *View) {
	for _, x := range v.suspicions {
		if len(x.Links) > maxGuessedLinks && slices.ContainsFunc(x.Replies, SuspicionReply.canRelease) &&
			!slices.ContainsFunc(x.Links, func(l CycleLink) bool { return l.Cause != CauseLock }) {
			c.add(v, x.Links, false)
		}
	}
}
