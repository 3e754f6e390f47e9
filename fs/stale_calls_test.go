package fs

import (
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
)

// TestRmdirAfterStaleCall removes a directory while the kernel has not been told of every change,
// in a thread whose previous call got ESTALE twice and ended with it. What that call has looked up
// says nothing about this directory: the kernel must look its name up once more.
func TestRmdirAfterStaleCall(t *testing.T) {
	r := newRig(t)
	h := header(rootIno, 0)
	for _, name := range []string{"other", "dir"} {
		r.wantStatus("mkdir", r.posix.Mkdir(nil, &fuse.MkdirIn{InHeader: h, Mode: 0o755}, name, new(fuse.EntryOut)), fuse.OK)
	}
	// not started, so it writes nothing
	r.posix.invalidations = invalidation.New(func(*invalidation.Invalidation) {})
	r.posix.invalidations.Inode(1, rootIno, 0, 0)

	r.posix.staleCalls.Add(h.Pid)
	r.lookup(r.posix, rootIno, "other")
	r.wantStatus("the first rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.Status(syscall.ESTALE))
	r.lookup(r.posix, rootIno, "dir")
	r.wantStatus("the repeated rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.OK)
}

// newRigWithStaleRmdir returns a rig in which the rmdir of "dir" with the header has got ESTALE.
func newRigWithStaleRmdir(t *testing.T) (*rig, fuse.InHeader) {
	r := newRig(t)
	h := header(rootIno, 0)
	r.wantStatus("mkdir", r.posix.Mkdir(nil, &fuse.MkdirIn{InHeader: h, Mode: 0o755}, "dir", new(fuse.EntryOut)), fuse.OK)
	r.posix.invalidations = invalidation.New(func(*invalidation.Invalidation) {})
	r.posix.invalidations.Inode(1, rootIno, 0, 0)
	r.wantStatus("the first rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.Status(syscall.ESTALE))
	return r, h
}

// TestRepeatedRmdirMayWaitForItsDirectory repeats an rmdir long after its ESTALE, as when other
// calls hold the kernel's lock of the parent.
func TestRepeatedRmdirMayWaitForItsDirectory(t *testing.T) {
	r, h := newRigWithStaleRmdir(t)

	calls := r.posix.staleCalls.Export()
	calls[0].Age += 2 * stalecall.MaxRetryTime
	r.posix.staleCalls.Import(r.posix.host, calls)
	r.lookup(r.posix, rootIno, "dir")
	r.wantStatus("the repeated rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.OK)
}

// TestRmdirIsRepeatedWithTheNextDaemon hands a mount over between the LOOKUP of a repeated rmdir
// and its RMDIR. A second ESTALE would reach the program.
func TestRmdirIsRepeatedWithTheNextDaemon(t *testing.T) {
	r, h := newRigWithStaleRmdir(t)
	r.lookup(r.posix, rootIno, "dir")

	calls := r.posix.staleCalls.Export()
	r.posix.staleCalls = stalecall.Table{}
	r.posix.staleCalls.Import(r.posix.host, calls)
	r.wantStatus("the repeated rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.OK)
}
