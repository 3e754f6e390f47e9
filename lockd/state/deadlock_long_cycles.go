// Frozen: the results and steps of this file belong to the format level. See "Caveats" in doc.go.

package state

import "slices"

// longCycles has the waits of the long cycles that a series of searches knows, and for each whether
// its cycle is free of rejected dependencies. Otherwise a ring of a thousand processes would be
// found a thousand times.
type longCycles map[ReportKey]bool

func (c longCycles) add(v *View, links []CycleLink, isUndenied bool) {
	if len(links) > maxGuessedLinks && v.BoundsEntryWork() {
		for i := range links {
			c[links[i].Wait] = isUndenied
		}
	}
}

// addDenied adds the denied suspicions that cannot be out of date, since only locks link them.
func (c longCycles) addDenied(v *View) {
	for _, x := range v.suspicions {
		if len(x.Links) > maxGuessedLinks && slices.ContainsFunc(x.Replies, SuspicionReply.canRelease) &&
			!slices.ContainsFunc(x.Links, func(l CycleLink) bool { return l.Cause != CauseLock }) {
			c.add(v, x.Links, false)
		}
	}
}
