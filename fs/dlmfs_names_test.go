package fs

import (
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
)

// TestNameReleasedDuringLookupLeavesNoLock releases a name, as a rename through another view does, just before its lock is requested.
func TestNameReleasedDuringLookupLeavesNoLock(t *testing.T) {
	r := newRig(t)
	var domain fuse.EntryOut
	r.wantStatus("mkdir", r.lock.Mkdir(nil, &fuse.MkdirIn{InHeader: fuse.InHeader{NodeId: rootIno}, Mode: 0o755}, "domain", &domain), fuse.OK)
	ino, names := domain.NodeId, r.lock.hostMounts.dlmfsNames
	names.acquire(&lockd.Call{Park: func() { names.release(ino) }}, ino, false)
	if names.has(ino) || names.inUse(ino) {
		t.Errorf("the host has the name: %v, and a lock: %v", names.has(ino), names.inUse(ino))
	}
}
