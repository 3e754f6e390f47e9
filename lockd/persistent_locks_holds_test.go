package lockd_test

import (
	"testing"
	"testing/synctest"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// hold creates a hold with the given owner. The hold belongs to UID 1001, the user of call(1).
func (r *rig) hold(ino uint64, mode queue.Mode, owner string) {
	l := r.lock(ino, mode, 1)
	r.must(r.h.SetHoldOptions(call(1), l, &statepb.Terms{Note: []byte(state.HoldLabel{Owner: owner}.String())}))
	r.h.Release(l)
}

func claimOf(ino uint64, owner string) lockd.HoldClaim {
	return lockd.HoldClaim{Ino: ino, Label: state.HoldLabel{Owner: owner}, AllowsAnyHost: true}
}

func TestEachOwnerFindsItsOwnAmongSharedHolds(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		ino := r.make("/a")
		for _, owner := range []string{"a", "b", "c", "", "d"} {
			r.hold(ino, queue.PR, owner)
		}
		r.mustHaveRecords(true, true, true, true, true)
		adoption := lockd.Adoption{Request: lockd.Request{Ino: ino, Mode: queue.PR}, AllowsAnyUser: true}
		r.must(r.h.Adopt(call(1), new(lockd.Lock), adoption))
		r.mustFail(r.h.Adopt(call(1), new(lockd.Lock), adoption), lockd.ErrNoOrphanLock)
		r.mustFail(hosts[1].ReclaimHold(call(2), new(lockd.Lock), claimOf(ino, "a")), lockd.ErrNoKey)
		for _, owner := range []string{"c", "a", "d", "b"} {
			r.mustFail(r.h.ReclaimHold(call(1), new(lockd.Lock), claimOf(ino, "")), lockd.ErrNoKey)
			l := new(lockd.Lock)
			r.must(hosts[1].ReclaimHold(call(1), l, claimOf(ino, owner)))
			r.must(hosts[1].EndPersistence(call(1), l))
			r.mustFail(hosts[1].ReclaimHold(call(1), new(lockd.Lock), claimOf(ino, owner)), lockd.ErrNoKey)
		}
		r.mustHaveRecords()
	})
}

func TestParallelJobsOfOneOwnerAllReclaimTheHold(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(3)
		ino := r.make("/a")
		r.hold(ino, queue.EX, "a")
		results := make(chan error, 2*len(hosts))
		for i := range cap(results) {
			go func() {
				h, l := hosts[i/2], new(lockd.Lock)
				err := h.ReclaimHold(call(1), l, claimOf(ino, "a"))
				h.Release(l)
				results <- err
			}()
		}
		for range cap(results) {
			if err := <-results; err != nil {
				r.Errorf("ReclaimHold = %v, want success", err)
			}
		}
	})
}

func TestWaitingForAHoldDoesNotPollTheLog(t *testing.T) {
	bubble(t, func(r *rig) {
		file := r.make("/file")
		r.must(r.h.SetHoldOptions(call(1), r.lock(file, queue.EX, 1), &statepb.Terms{}))
		synctest.Wait()

		before := r.h.Status().Counters.Commands
		r.mustFail(r.h.ReclaimHold(call(1), new(lockd.Lock), lockd.HoldClaim{Ino: file}), lockd.ErrBusy)
		// The barrier, and the report of the lock.
		if added := r.h.Status().Counters.Commands - before; added > 2 {
			t.Errorf("waiting for an open hold took %d commands, want at most 2", added)
		}
	})
}
