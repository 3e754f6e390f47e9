package lockd_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// lockRange requests a range in a goroutine.
func (r *rig) lockRange(ino uint64, want lockd.Range, wait bool) *pendingCall {
	return r.callAsync(want.PID, nil, func(c *lockd.Call, _ *lockd.Lock) error {
		_, err := r.h.LockRange(c, ino, want, wait)
		return err
	})
}

func TestRanges(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		one := lockd.Range{Owner: 1, Write: true, Start: 0, End: 99, PID: 11}
		two := lockd.Range{Owner: 2, Write: true, Start: 50, End: 149, PID: 12}
		r.lockRange(ino, one, false).mustEnd(nil)
		r.lockRange(ino, two, false).mustEnd(lockd.ErrBusy)
		held, host, ok := r.h.TestRange(ino, two)
		if !ok || host != "host1" || held.PID != 11 || held.Start != 0 || held.End != 99 || !held.Write {
			t.Errorf("TestRange = %+v on %s, %v; want process 11's write lock on 0-99 on host1", held, host, ok)
		}
		if _, _, ok := r.h.TestRange(ino, one); ok {
			t.Error("TestRange reports a conflict with the owner's own range")
		}
		waiting := r.lockRange(ino, two, true).mustWait()
		if err := r.h.UnlockRange(nil, ino, lockd.Range{Owner: 1, Start: 40, End: 99}); err != nil {
			t.Error(err)
		}
		waiting.mustEnd(nil)
		r.h.DropRanges(ino, 2)
		r.h.DropRanges(ino, 77) // an owner without ranges
		r.lockRange(ino, lockd.Range{Owner: 3, Start: 40, End: state.MaxOffset, PID: 13}, false).mustEnd(nil)
		r.h.DropRanges(ino, 1)
		r.h.DropRanges(ino, 3)
		synctest.Wait()
		for x := range r.h.View().Ranges(ino) {
			t.Errorf("range still locked after DropRanges: %+v", x)
		}
	})
}

// TestRangeInterrupted checks that an interrupted byte-range request is withdrawn, and does not
// block other requests.
func TestRangeInterrupted(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lockRange(ino, lockd.Range{Owner: 1, Start: 0, End: 9}, false).mustEnd(nil)
		two := r.lockRange(ino, lockd.Range{Owner: 2, Write: true, Start: 0, End: 9, PID: 2}, true).mustWait()
		close(two.cancel)
		two.mustEnd(lockd.ErrInterrupted)
		r.h.DropRanges(ino, 1)
		synctest.Wait()
		for x := range r.h.View().Ranges(ino) {
			t.Errorf("range is locked although its request was interrupted: %+v", x)
		}
		for x := range r.h.View().RangeWaits(ino) {
			t.Errorf("interrupted request is still waiting: %+v", x)
		}
	})
}

// TestRangeInterruptRacesGrant interrupts a request whose grant is committed but not yet applied
// locally. The caller must get the range.
func TestRangeInterruptRacesGrant(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lockRange(ino, lockd.Range{Owner: 1, Start: 0, End: 9}, false).mustEnd(nil)
		two := r.lockRange(ino, lockd.Range{Owner: 2, Write: true, Start: 0, End: 9, PID: 2}, true).mustWait()
		r.m.SetDeliveryPaused(true)
		r.h.DropRanges(ino, 1)
		synctest.Wait()
		close(two.cancel)
		synctest.Wait()
		r.m.SetDeliveryPaused(false)
		two.mustEnd(nil)
		n := 0
		for range r.h.View().Ranges(ino) {
			n++
		}
		if n != 1 {
			t.Errorf("%d ranges are locked, want 1", n)
		}
	})
}

// TestInterruptedRangeRequestLeavesNoLock interrupts a request whose result does not arrive in
// time. The range must be unlocked again when the late grant is applied.
func TestInterruptedRangeRequestLeavesNoLock(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.m.SetDeliveryPaused(true)
		a := r.lockRange(ino, lockd.Range{Owner: 1, Write: true, Start: 0, End: 9, PID: 2}, true).mustWait()
		close(a.cancel)
		a.mustEnd(lockd.ErrInterrupted)
		r.m.SetDeliveryPaused(false)
		synctest.Wait()
		faketime.Sleep(time.Second)
		for x := range r.h.View().Ranges(ino) {
			t.Errorf("range is locked although its request was interrupted: %+v", x)
		}
	})
}

// TestInterruptedRangeRequestKeepsTimelyGrant interrupts an uncontended request that is still in
// flight. The state grants it, so the call must succeed.
func TestInterruptedRangeRequestKeepsTimelyGrant(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.m.SetDeliveryPaused(true)
		a := r.lockRange(ino, lockd.Range{Owner: 1, Write: true, Start: 0, End: 9, PID: 2}, true).mustWait()
		close(a.cancel)
		synctest.Wait()
		r.m.SetDeliveryPaused(false)
		a.mustEnd(nil)
		if n := len(slices.Collect(r.h.View().Ranges(ino))); n != 1 {
			t.Errorf("%d ranges are locked, want 1", n)
		}
	})
}

// TestRangeGrantedBeforeWithdrawal cancels a byte-range request during a partition, so that the
// request is granted before the cancellation reaches the log. The caller sees the grant, so the
// range must stay locked.
func TestRangeGrantedBeforeWithdrawal(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		other, _ := r.start(lockd.Config{Name: "host2"})
		if _, err := other.LockRange(nil, ino, lockd.Range{Owner: 1, Write: true, Start: 0, End: 9}, false); err != nil {
			t.Fatal(err)
		}
		a := r.lockRange(ino, lockd.Range{Owner: 1, Write: true, Start: 0, End: 9, PID: 2}, true).mustWait()
		r.m.SetPartitioned(true)
		close(a.cancel)
		synctest.Wait()
		other.DropRanges(ino, 1)
		a.mustEnd(nil)
		r.m.SetPartitioned(false)
		faketime.Sleep(time.Second)
		if n := len(slices.Collect(r.h.View().Ranges(ino))); n != 1 {
			t.Errorf("%d ranges are locked, want 1", n)
		}
	})
}

// TestRangeGrantedAfterInterrupt checks that a range is unlocked if the host learns of its grant
// after the caller got ErrInterrupted.
func TestRangeGrantedAfterInterrupt(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lockRange(ino, lockd.Range{Owner: 1, Start: 0, End: 9}, false).mustEnd(nil)
		two := r.lockRange(ino, lockd.Range{Owner: 2, Write: true, Start: 0, End: 9, PID: 2}, true).mustWait()
		r.m.SetDeliveryPaused(true)
		r.h.DropRanges(ino, 1)
		synctest.Wait()
		close(two.cancel)
		two.mustEnd(lockd.ErrInterrupted)
		r.m.SetDeliveryPaused(false)
		synctest.Wait()
		for x := range r.h.View().Ranges(ino) {
			t.Errorf("range is locked although its request was interrupted: %+v", x)
		}
	})
}

func TestRangeDeadlock(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		at := func(owner, start uint64) lockd.Range {
			return lockd.Range{Owner: owner, Write: true, Start: start, End: start, PID: uint32(owner)}
		}
		r.lockRange(ino, at(1, 0), false).mustEnd(nil)
		r.lockRange(ino, at(2, 1), false).mustEnd(nil)
		a := r.lockRange(ino, at(1, 1), true).mustWait()
		r.lockRange(ino, at(2, 0), true).mustEnd(lockd.ErrDeadlock)
		r.h.DropRanges(ino, 2)
		a.mustEnd(nil)
	})
}

// TestRangeWaitSurvivesSessionLoss checks that a waiting byte-range request is retried in the next
// session after the session is lost.
func TestRangeWaitSurvivesSessionLoss(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		other, _ := r.start(lockd.Config{Name: "host2"})
		if _, err := other.LockRange(nil, ino, lockd.Range{Owner: 1, Write: true, Start: 0, End: 9}, false); err != nil {
			t.Fatal(err)
		}
		a := r.lockRange(ino, lockd.Range{Owner: 1, Write: true, Start: 0, End: 9, PID: 2}, true).mustWait()
		r.log.EndSession(r.h.Session())
		synctest.Wait()
		a.mustWait()
		if _, host, ok := r.h.TestRange(ino, lockd.Range{Owner: 1, Start: 0, End: 1}); !ok || host != "host2" {
			t.Errorf("TestRange = host %q, %v; want a conflict on host2", host, ok)
		}
		other.DropRanges(ino, 1)
		a.mustEnd(nil)
	})
}

// TestRangeWaitsThroughClose checks that closing another descriptor of the file, which drops the
// process's ranges, does not cancel its waiting request.
func TestRangeWaitsThroughClose(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lockRange(ino, lockd.Range{Owner: 1, Write: true, Start: 0, End: 9, PID: 11}, false).mustEnd(nil)
		waiting := r.lockRange(ino, lockd.Range{Owner: 2, Write: true, Start: 0, End: 9, PID: 12}, true).mustWait()
		r.h.DropRanges(ino, 2)
		waiting.mustWait()
		r.h.DropRanges(ino, 1)
		waiting.mustEnd(nil)
	})
}

func TestOneUsersRangesLeaveRoomForOthers(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		_, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_SetLimits{SetLimits: &statepb.SetLimits{Ranges: 100}}})
		r.must(err)
		fill := func(pid uint32) (count uint64) {
			for ; count < 200; count++ {
				want := lockd.Range{Owner: uint64(pid), Start: 2 * count, End: 2 * count, PID: pid}
				if _, err := r.h.LockRange(call(pid), ino, want, false); err != nil {
					break
				}
			}
			return count
		}
		// Each new range needs room for two.
		if got, want := [2]uint64{fill(1), fill(2)}, [2]uint64{89, 5}; got != want {
			t.Errorf("the two users get %v ranges, want %v", got, want)
		}
		r.h.DropRanges(ino, 1)
		r.h.DropRanges(ino, 2)
	})
}
