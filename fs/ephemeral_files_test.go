package fs

import (
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/state"
)

func TestReadOnlyMountDeletesNoEphemeralFile(t *testing.T) {
	r := newRig(t)
	dir := r.makeDomain(0o644)
	r.wantStatus("setxattr", r.lock.SetXAttr(nil, &fuse.SetXAttrIn{InHeader: header(dir, 0)}, state.XattrEphemeral, []byte("1")), fuse.OK)
	file := r.lookup(r.posix, dir, "644")
	mount := func(v MountView) *FS {
		f := New(Options{Host: r.host, MountView: v, HostMounts: r.hostMounts, Restrictions: Restrictions{ReadOnly: true}})
		t.Cleanup(f.OnUnmount)
		return f
	}
	lock, posix := mount(ViewLock), mount(ViewPosix)
	fh := r.open(posix, file, syscall.O_RDONLY, 7, fuse.OK)
	setRange := func(kind uint32, want fuse.Status) {
		t.Helper()
		r.wantStatus("fcntl", posix.SetLk(nil, &fuse.LkIn{InHeader: header(file, 7), Fh: fh, Owner: 1, Lk: fuse.FileLock{Typ: kind, End: 9}}), want)
	}
	r.open(lock, r.lookup(lock, dir, "644@nl"), syscall.O_RDONLY, 7, readOnlyStatus)
	r.flock(posix, fh, syscall.F_RDLCK, readOnlyStatus)
	setRange(syscall.F_RDLCK, readOnlyStatus)
	setRange(syscall.F_UNLCK, fuse.OK)

	// A read-only mount may lock the file while somebody else has it locked. The file is then
	// deleted with the last lock.
	other := r.open(r.lock, r.lookup(r.lock, dir, "644@pr"), syscall.O_RDONLY, 0, fuse.OK)
	r.flock(posix, fh, syscall.F_RDLCK, fuse.OK)
	r.release(r.lock, other)
	r.flock(posix, fh, syscall.F_UNLCK, fuse.OK)
	if node := r.lookup(r.lock, dir, "644"); node != 0 {
		t.Error("the file has outlived its last lock")
	}
}
