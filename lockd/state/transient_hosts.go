package state

import "slices"

// maxDismissed is the number of dismissed hosts that the state remembers.
const maxDismissed = 4096

// HasTransientHosts reports whether a host on the list can be transient.
func (v *View) HasTransientHosts() bool { return v.level >= 5 }

// IsDismissed reports whether a transient host was removed for another reason than its absence. Only
// the last maxDismissed such hosts are known.
func (v *View) IsDismissed(id string) bool { return slices.Contains(v.dismissed, id) }

// dismiss remembers a host for IsDismissed. Views share the list, so it makes a new one.
func (v *View) dismiss(id string) {
	v.dismissed = slices.Concat(v.dismissed[max(len(v.dismissed)+1-maxDismissed, 0):], []string{id})
}

// HasReclaimableLocks reports whether a host has a persistent slot or a lock with a key. It may return for
// these after its session has ended.
func (v *View) HasReclaimableLocks(host string) bool {
	for p := range v.AllPersistentLocks() {
		if p.Host == host && !p.IsHold() && (p.Key() != 0 || v.isSlot(v.Node(p.Ino))) {
			return true
		}
	}
	return false
}
