package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// inNewAndRestoredCluster runs a test twice. The tokens of a restored cluster have an offset, which
// is easy to forget because it is 0 everywhere else.
func inNewAndRestoredCluster(t *testing.T, test func(*rig)) {
	t.Run("new", func(t *testing.T) { bubble(t, test) })
	t.Run("restored", func(t *testing.T) {
		faketime.Test(t, func(t *testing.T) {
			restored := state.New()
			restored.ResetForRestore()
			r := &rig{T: t, log: lockdtest.NewFrom(restored), procs: newProcesses()}
			t.Cleanup(r.log.Close)
			r.h, r.m = r.start(lockd.Config{})
			if r.h.View().TokenBase() == 0 {
				t.Fatal("the restored cluster's tokens have no offset")
			}
			test(r)
		})
	})
}

func TestReloadDoesNotExtendTheLease(t *testing.T) {
	inNewAndRestoredCluster(t, func(r *rig) {
		held := r.lock(r.make("/a"), queue.EX, 1)
		faketime.Sleep(time.Minute)
		r.m.SetPartitioned(true)
		defer r.m.SetPartitioned(false)
		faketime.Sleep(time.Second)
		end := time.Now().Add(r.h.LeaseLeft())

		for range 2 {
			r.takeOverWithTTL(time.Minute, []*lockd.Lock{held}, func() { faketime.Sleep(time.Second) })
			if got, want := r.h.LeaseLeft(), time.Until(end); got != want || held.Err() != nil {
				r.Fatalf("lease after a reload = %v, lock error = %v; want %v and none", got, held.Err(), want)
			}
		}
		faketime.Sleep(time.Until(end))
		if r.h.CheckLease() == nil {
			r.Error("the lease is valid beyond its original end")
		}
	})
}

func TestReloadDoesNotLowerTokens(t *testing.T) {
	inNewAndRestoredCluster(t, func(r *rig) {
		ino := r.make("/a")
		var last uint64
		lock := func(when string) *lockd.Lock {
			l := r.lock(ino, queue.EX, 1)
			if l.Token() <= last {
				r.Fatalf("token %s = %d, want more than %d", when, l.Token(), last)
			}
			last = l.Token()
			return l
		}
		for range 3 {
			r.h.Release(lock("before a reload"))
		}
		r.takeOver(nil, func() {})
		held := lock("from the cache after a reload")

		r.takeOver([]*lockd.Lock{held}, func() {})
		if held.Token() != last {
			r.Errorf("token of a held lock after a reload = %d, want %d", held.Token(), last)
		}
		r.h.Release(held)
		r.h.Release(lock("after that lock"))
		faketime.Sleep(time.Minute)
		r.h.Release(lock("after the cache has expired"))
	})
}
