// Frozen: the results and step counts of the code in this file are part of the format level, and
// must not change. See "Caveats" in doc.go.

package state

import "slices"

// longCycles records the waits in the long cycles already known to a batch of searches, so that a
// ring of a thousand processes is not found a thousand times. The value is true if the wait's cycle
// has no dependency that a host has rejected.
type longCycles map[ReportKey]bool

func (c longCycles) add(v *View, links []CycleLink, isUndenied bool) {
	if len(links) > maxGuessedLinks && v.BoundsEntryWork() {
		for i := range links {
			c[links[i].Wait] = isUndenied
		}
	}
}

// addDenied adds the long suspicions that a host has declined to confirm because a lock can still
// be released. It adds only those linked entirely by locks, which cannot be out of date.
func (c longCycles) addDenied(v *View) {
	for _, x := range v.suspicions {
		if len(x.Links) > maxGuessedLinks && slices.ContainsFunc(x.Replies, SuspicionReply.canRelease) &&
			!slices.ContainsFunc(x.Links, func(l CycleLink) bool { return l.Cause != CauseLock }) {
			c.add(v, x.Links, false)
		}
	}
}
