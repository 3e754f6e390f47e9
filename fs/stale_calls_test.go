package fs

import (
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
	"github.com/lockfs/lockfs/fs/internal/stalecall"
)

// An RMDIR must fail with ESTALE while invalidations are pending, so that the kernel looks up the
// directory again and retries. The daemon accepts the retry, which it recognizes by its thread. An
// earlier ESTALE for a different name on the same thread must not make a first attempt look like a
// retry.
func TestRmdirAfterStaleCall(t *testing.T) {
	r := newRig(t)
	h := header(rootIno, 0)
	for _, name := range []string{"other", "dir"} {
		r.wantStatus("mkdir", r.posix.Mkdir(nil, &fuse.MkdirIn{InHeader: h, Mode: 0o755}, name, new(fuse.EntryOut)), fuse.OK)
	}
	// The queue is never started, so its invalidations stay pending.
	r.posix.invalidations = invalidation.New(func(*invalidation.Invalidation) {})
	r.posix.invalidations.Inode(1, rootIno, 0, 0)

	r.posix.staleCalls.Add(h.Pid)
	r.lookup(r.posix, rootIno, "other")
	r.wantStatus("the first rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.Status(syscall.ESTALE))
	r.lookup(r.posix, rootIno, "dir")
	r.wantStatus("the repeated rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.OK)
}

// newRigWithStaleRmdir returns a rig in which an rmdir of "dir", sent with the returned header, has
// just failed with ESTALE.
func newRigWithStaleRmdir(t *testing.T) (*rig, fuse.InHeader) {
	r := newRig(t)
	h := header(rootIno, 0)
	r.wantStatus("mkdir", r.posix.Mkdir(nil, &fuse.MkdirIn{InHeader: h, Mode: 0o755}, "dir", new(fuse.EntryOut)), fuse.OK)
	r.posix.invalidations = invalidation.New(func(*invalidation.Invalidation) {})
	r.posix.invalidations.Inode(1, rootIno, 0, 0)
	r.wantStatus("the first rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.Status(syscall.ESTALE))
	return r, h
}

// A retried rmdir must succeed even if it arrives long after the ESTALE that caused the retry, as
// happens when other calls hold the parent's directory lock.
func TestDelayedRmdirRetrySucceeds(t *testing.T) {
	r, h := newRigWithStaleRmdir(t)

	calls := r.posix.staleCalls.Export()
	calls[0].Age += 2 * stalecall.MaxRetryTime
	r.posix.staleCalls.Import(r.posix.host, calls)
	r.lookup(r.posix, rootIno, "dir")
	r.wantStatus("the repeated rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.OK)
}

// A retried rmdir must succeed even if a reload happens between its LOOKUP and its RMDIR. The
// kernel retries only once, so a second ESTALE would reach the program.
func TestRmdirRetrySurvivesReload(t *testing.T) {
	r, h := newRigWithStaleRmdir(t)
	r.lookup(r.posix, rootIno, "dir")

	calls := r.posix.staleCalls.Export()
	r.posix.staleCalls.Table = stalecall.Table{}
	r.posix.staleCalls.Import(r.posix.host, calls)
	r.wantStatus("the repeated rmdir", r.posix.Rmdir(nil, &h, "dir"), fuse.OK)
}
