package lockd_test

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestWaitAndHoldTimes(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		first := r.lock(ino, queue.EX, 1)
		faketime.Sleep(20 * time.Second)
		second := r.request(2, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		r.request(3, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		faketime.Sleep(20 * time.Second)
		r.must(r.h.Convert(call(1), first, lockd.Request{Mode: queue.PR}))
		second.mustEnd(nil)
		faketime.Sleep(2 * time.Second)
		r.h.Release(second.l)
		faketime.Sleep(3 * time.Second)
		r.must(r.h.Convert(call(1), first, lockd.Request{Mode: queue.EX}))
		faketime.Sleep(2 * time.Minute)
		r.must(r.h.Revoke(nil, &r.h.Locks(ino)[0], "stuck"))
		r.h.Release(first)

		counters := r.h.Status().Counters
		checkLockTimes(t, "waits", counters.WaitTimes, 0, 0, 0, 20*time.Second)
		checkLockTimes(t, "holds", counters.HoldTimes, 40*time.Second, 2*time.Second, 5*time.Second, 2*time.Minute)
	})
}

func checkLockTimes(t *testing.T, name string, got lockd.LockTimes, durations ...time.Duration) {
	t.Helper()
	var want lockd.LockTimes
	var sum time.Duration
	for _, d := range durations {
		bucket, _ := slices.BinarySearch(lockd.LockTimeBounds[:], d)
		want.Counts[bucket]++
		sum += d
	}
	if got.Counts != want.Counts || math.Abs(got.Seconds()-sum.Seconds()) > 0.5 {
		t.Errorf("%s = %v with a sum of %v s, want %v and %v", name, got.Counts, got.Seconds(), want.Counts, sum)
	}
}
