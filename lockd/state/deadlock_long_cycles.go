// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "slices"

// longCycles records the waits that are already known to be in a long cycle during one batch of
// deadlock searches. Without it, a ring of a thousand processes would be found a thousand times. A
// wait maps to false if a host has declined to confirm a dependency in its cycle, and to true
// otherwise.
type longCycles map[ReportKey]bool

func (c longCycles) add(v *View, links []CycleLink, isUndenied bool) {
	if len(links) > maxGuessedLinks && v.BoundsEntryWork() {
		for i := range links {
			c[links[i].Wait] = isUndenied
		}
	}
}

// addDenied records the long cycles that a host has declined to confirm because a lock can still be
// released. It records a cycle only if every wait in it is blocked by a lock. Other cycles depend
// on queue positions or byte ranges, and may be out of date.
func (c longCycles) addDenied(v *View) {
	for _, x := range v.suspicions {
		if len(x.Links) > maxGuessedLinks && slices.ContainsFunc(x.Replies, SuspicionReply.canRelease) &&
			!slices.ContainsFunc(x.Links, func(l CycleLink) bool { return l.Cause != CauseLock }) {
			c.add(v, x.Links, false)
		}
	}
}
