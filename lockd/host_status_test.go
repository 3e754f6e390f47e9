package lockd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestLongestWait checks that LongestWait returns the age of the oldest waiting request, whether it
// is for a lock or a byte range. The result must survive a reload that replays the requests in a
// different order.
func TestLongestWait(t *testing.T) {
	bubble(t, func(r *rig) {
		a, b := r.make("/a"), r.make("/b")
		mustBe := func(want time.Duration) {
			t.Helper()
			synctest.Wait()
			if got := r.h.LongestWait(); got != want {
				t.Errorf("the longest wait is %v, want %v", got, want)
			}
		}
		heldA, heldB := r.lock(a, queue.EX, 1), r.lock(b, queue.EX, 1)
		faketime.Sleep(time.Minute)
		mustBe(0)

		lockA := func() *pendingCall { return r.request(2, lockd.Request{Ino: a, Mode: queue.EX}) }
		lockB := func() *pendingCall { return r.request(3, lockd.Request{Ino: b, Mode: queue.EX}) }
		formerB := lockB().mustWait()
		faketime.Sleep(time.Hour)
		formerA := lockA().mustWait()
		faketime.Sleep(time.Minute)
		mustBe(time.Hour + time.Minute)
		var waitsA, waitsB *pendingCall
		r.takeOver([]*lockd.Lock{heldA, heldB}, func() { waitsA, waitsB = lockA(), lockB() })
		formerA.interrupted()
		formerB.interrupted()
		mustBe(time.Hour + time.Minute)

		r.h.Release(heldB)
		waitsB.mustEnd(nil)
		mustBe(time.Minute)
		r.h.Release(heldA)
		waitsA.mustEnd(nil)
		mustBe(0)
		r.h.Release(waitsA.l)
		r.h.Release(waitsB.l)

		held, want := lockd.Range{Owner: 1, Write: true, End: 9, PID: 1}, lockd.Range{Owner: 2, Write: true, End: 9, PID: 2}
		_, err := r.h.LockRange(call(1), a, held, false)
		r.must(err)
		waits := r.callAsync(2, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.LockRange(c, a, want, true)
			return err
		}).mustWait()
		faketime.Sleep(time.Hour)
		mustBe(time.Hour)
		r.must(r.h.UnlockRange(call(1), a, held))
		waits.mustEnd(nil)
		mustBe(0)
		r.must(r.h.UnlockRange(call(2), a, want))
	})
}
