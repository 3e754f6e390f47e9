package state

import "slices"

// maxDismissed is the number of deliberately removed hosts that the state remembers; see
// [View.IsDismissed].
const maxDismissed = 4096

// HasTransientHosts reports whether the format level supports transient hosts, which the leader may
// remove automatically when they are absent.
func (v *View) HasTransientHosts() bool { return v.level >= 5 }

// IsDismissed reports whether a transient host was removed deliberately, rather than for being
// absent. Only the most recent maxDismissed such hosts are remembered.
func (v *View) IsDismissed(id string) bool { return slices.Contains(v.dismissed, id) }

// dismiss records that a transient host was removed deliberately; see [View.IsDismissed]. It copies
// v.dismissed instead of appending to it, because views share that slice.
func (v *View) dismiss(id string) {
	v.dismissed = slices.Concat(v.dismissed[max(len(v.dismissed)+1-maxDismissed, 0):], []string{id})
}

// HasReclaimableLocks reports whether a host has a keyed lock, or a persistent lock on a semaphore
// slot. The host may come back to reclaim such a lock after its session has ended.
func (v *View) HasReclaimableLocks(host string) bool {
	for p := range v.AllPersistentLocks() {
		if p.Host != host || p.IsHold() {
			continue
		}
		if p.Key() != 0 || v.isSlot(v.Node(p.Ino)) {
			return true
		}
	}
	return false
}
