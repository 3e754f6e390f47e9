package fs

import (
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestUnlockWaitsForTheBorrowersCommit(t *testing.T) {
	unlock := func(r *rig, fh uint64) { r.flock(r.lock, fh, syscall.F_UNLCK, fuse.OK) }
	for _, test := range []struct {
		name   string
		access uint32
		giveUp func(r *rig, fh uint64)
	}{
		{"unlock", syscall.O_RDONLY, unlock},
		{"conversion", syscall.O_RDWR, unlock},
		{"shared flock", syscall.O_RDONLY, func(r *rig, fh uint64) { r.flock(r.lock, fh, syscall.F_RDLCK, fuse.OK) }},
		{"close", syscall.O_RDONLY, func(r *rig, fh uint64) { r.release(r.lock, fh) }},
	} {
		t.Run(test.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				r := newRig(t)
				node := r.makeFile(r.lock, "a")
				lockFh := r.open(r.lock, node, test.access, 0, fuse.OK)
				r.flock(r.lock, lockFh, syscall.F_WRLCK, fuse.OK)
				lender := r.lock.handles.get(lockFh).(*handle)
				// Without a kernel, /proc shows no descriptor by which the alias could find the lender.
				writerFh := r.open(r.lock, node, syscall.O_RDONLY, 0, fuse.OK)
				lender.parts.writer.lendTo(lender, r.lock.handles.get(writerFh).(*handle))
				r.write(r.lock, writerFh, 0, "new", writer, fuse.OK)

				r.link.SetDeliveryPaused(true)
				go r.flush(r.lock, writerFh, writer, fuse.OK)
				synctest.Wait()
				go test.giveUp(r, lockFh)
				synctest.Wait()
				if mode := lender.lock.Mode(); !mode.Writes() {
					t.Errorf("mode during the commit = %v, want EX", mode)
				}

				r.link.SetDeliveryPaused(false)
				synctest.Wait()
				r.wantValue(node, "new")
				if mode := lender.lock.Mode(); mode.Writes() {
					t.Errorf("mode after the commit = %v, want a weaker one", mode)
				}
			})
		})
	}
}
