package lockd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// move renames a node as the posix mount view does.
func (r *fenceRig) move(ino, dir uint64, name string) error {
	defer synctest.Wait()
	n := r.h.View().Node(ino)
	_, err := r.h.Rename(call(5), &statepb.Rename{Parent: n.Parent, Name: []byte(n.Name), NewParent: dir, NewName: []byte(name), Posix: true})
	return err
}

func TestFenceChangesOnlyWithoutLocks(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		file, dir := r.make("/d/e/f"), r.make("/d/")
		for _, h := range []*lockd.Host{r.h, r.other} {
			for _, request := range []lockd.Request{{Ino: file, Mode: queue.PR}, {Ino: dir, Mode: queue.CW}, {Ino: state.Root, Mode: queue.PR}} {
				for _, value := range []string{"kill", "reset", ""} {
					l := new(lockd.Lock)
					r.must(h.Lock(call(1), l, request))
					r.mustFail(setFence(r.h, dir, value), lockd.ErrBusy)
					h.Release(l) // the host lock stays cached
					r.must(setFence(r.h, dir, value))
				}
			}
			_, err := h.LockRange(call(1), file, lockd.Range{Owner: 1, PID: 1}, false)
			r.must(err)
			r.mustFail(setFence(r.h, dir, "kill"), state.Busy)
			r.mustFail(setFence(r.h, state.Root, "kill"), state.Busy)
			r.must(h.UnlockRange(call(1), file, lockd.Range{Owner: 1}))
		}
		l := r.lock(r.file, queue.EX, 1)
		r.must(setFence(r.h, r.dir, "kill")) // allowed, because it changes nothing
		r.h.Release(l)
	})
}

func TestLockedFileDoesNotChangeItsFenceByAMove(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		plain := r.make("/plain")
		for _, x := range []struct{ locked, moved, to uint64 }{
			{plain, plain, r.dir}, {r.file, r.file, state.Root}, {r.file, r.file, r.dir}, {r.file, r.dir, state.Root},
		} {
			l := &lockd.Lock{OutlivesName: true}
			r.must(r.h.Lock(call(1), l, lockd.Request{Ino: x.locked, Mode: queue.EX}))
			r.mustFail(r.move(x.moved, x.to, "new"), lockd.ErrBusy)
			r.h.Release(l)
		}
		l := &lockd.Lock{OutlivesName: true}
		r.must(r.other.Lock(call(1), l, lockd.Request{Ino: r.file, Mode: queue.EX}))
		r.mustFail(r.move(plain, r.dir, "a"), lockd.ErrBusy)
		_, err := r.h.Remove(call(5), &statepb.Remove{Parent: r.dir, Name: []byte("a"), Posix: true})
		r.mustFail(err, lockd.ErrBusy)
		r.other.Release(l)

		to, above := r.make("/x/y/"), r.make("/x/")
		r.must(r.other.Lock(call(1), l, lockd.Request{Ino: above, Mode: queue.PR}))
		r.mustFail(r.move(r.dir, to, "vms"), lockd.ErrBusy)
		r.other.Release(l)
		r.must(r.move(r.dir, to, "vms"))
		if !r.h.View().IsFenced(above) {
			t.Error("the fence has not moved")
		}
	})
}

// Moving a file into a fenced directory can take effect even after the rename has timed out. Until
// the outcome is known, the host must not grant the file's cached lock. Otherwise the file could
// end up fenced, with a holder that the guard does not know about.
func TestTimedOutFenceChangeBlocksGrants(t *testing.T) {
	fenceBubbleWith(t, lockd.Config{SessionTTL: time.Minute, OpTimeout: time.Second}, func(r *fenceRig) {
		r.file = r.make("/a")
		r.h.Release(r.lock(r.dir, queue.EX, 1))
		r.h.Release(r.lock(r.file, queue.EX, 1))
		r.guardSaw("hold 1 /vms kill", "release 1 /vms kill")
		r.m.SetDeliveryPaused(true)
		r.mustFail(r.move(r.file, r.dir, "a"), lockd.ErrNoQuorum)
		request := r.lockOnce(r.h, r.file).mustWait()
		r.m.SetDeliveryPaused(false)
		request.mustEnd(nil)
		r.guardSaw("hold 9 /vms/a kill", "release 9 /vms/a kill")
	})
}
