package fs

import (
	"testing"

	"github.com/lockfs/lockfs/lockd"
)

// TestNameReleasedDuringLookupLeavesNoLock releases a name, as a rename through another view does, just before its lock is requested.
func TestNameReleasedDuringLookupLeavesNoLock(t *testing.T) {
	r := newRig(t)
	ino, names := r.makeFile(r.lock, "a"), r.lock.hostMounts.dlmfsNames
	names.acquire(&lockd.Call{Park: func() { names.release(ino) }}, ino, false)
	if names.has(ino) || names.inUse(ino) {
		t.Errorf("the host has the name: %v, and a lock: %v", names.has(ino), names.inUse(ino))
	}
}
