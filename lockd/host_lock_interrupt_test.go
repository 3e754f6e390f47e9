package lockd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// interrupted interrupts a waiting request, and checks that it returns ErrInterrupted.
func (a *pendingCall) interrupted() {
	a.r.Helper()
	close(a.cancel)
	a.mustEnd(lockd.ErrInterrupted)
}

// again requests a lock in a goroutine using an existing Lock, as a restarted system call does.
func (r *rig) again(pid uint32, l *lockd.Lock, req lockd.Request) *pendingCall {
	return r.callAsync(pid, l, func(c *lockd.Call, l *lockd.Lock) error { return r.h.Lock(c, l, req) })
}

// TestInterruptedKeepsItsPlace checks that a process that is constantly interrupted by signals
// keeps its queue position.
func TestInterruptedKeepsItsPlace(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		req := lockd.Request{Ino: ino, Mode: queue.EX, ResumeWithin: 20 * time.Millisecond}
		l := new(lockd.Lock)
		first := r.again(2, l, req).mustWait()
		second := r.request(3, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		for range 50 {
			first.interrupted()
			faketime.Sleep(10 * time.Millisecond)
			first = r.again(2, l, req).mustWait()
		}
		r.h.Release(holder)
		first.mustEnd(nil)
		second.mustWait()
		r.h.Release(l)
		second.mustEnd(nil)
		r.h.Release(second.l)
		r.mustBeEmpty()
	})
}

// TestInterruptedRequestIsWithdrawnUnlessRetried checks that an interrupted request that is not
// retried is withdrawn, which unblocks the next one.
func TestInterruptedRequestIsWithdrawnUnlessRetried(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		reader := r.lock(ino, queue.PR, 1)
		first := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX, ResumeWithin: 20 * time.Millisecond}).mustWait()
		second := r.request(3, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		first.interrupted()
		second.mustWait()
		start := time.Now()
		second.mustEnd(nil)
		if d := time.Since(start); d != 20*time.Millisecond {
			t.Errorf("the next request was delayed by %v, want 20ms", d)
		}
		third := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX, ResumeWithin: time.Hour}).mustWait()
		fourth := r.request(4, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		third.interrupted()
		r.h.Release(third.l) // as when a dying process closes its descriptor
		fourth.mustEnd(nil)
		for _, l := range []*lockd.Lock{reader, second.l, fourth.l} {
			r.h.Release(l)
		}
		r.mustBeEmpty()
	})
}

// TestGrantAfterInterruptCanBeClaimed interrupts a waiting request, and then lets the host grant
// it. If the program repeats the request, it must get the lock immediately. Otherwise the lock must
// pass to the next waiter.
func TestGrantAfterInterruptCanBeClaimed(t *testing.T) {
	for _, claim := range []bool{true, false} {
		bubble(t, func(r *rig) {
			ino := r.make("/a")
			holder := r.lock(ino, queue.EX, 1)
			req := lockd.Request{Ino: ino, Mode: queue.EX, ResumeWithin: 20 * time.Millisecond}
			rec := &recorder{}
			first := r.again(2, &lockd.Lock{Listener: rec}, req).mustWait()
			second := r.request(3, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
			first.interrupted()
			r.h.Release(holder)
			second.mustWait()
			r.mode(first.l, queue.None)
			if claim {
				got := r.again(2, first.l, req).mustEnd(nil)
				if got.parked.Load() != 0 || first.l.Token() == 0 {
					t.Errorf("the retry parked %d times and got token %d, want no parking and a token", got.parked.Load(), first.l.Token())
				}
				// A request queued before the grant also causes a blocking notice.
				if told := rec.kinds(); told != "blocking:EX" {
					t.Errorf("notices = %q, want \"blocking:EX\"", told)
				}
				faketime.Sleep(time.Second)
				second.mustWait()
				r.mode(first.l, queue.EX)
				r.h.Release(first.l)
			}
			second.mustEnd(nil)
			r.h.Release(second.l)
			r.mode(first.l, queue.None)
			r.h.Release(first.l)
			r.mustBeEmpty()
		})
	}
}

// TestOtherRequestEndsTheInterruptedOne interrupts a request, which stays queued. A different
// request on the same descriptor must then cancel it.
func TestOtherRequestEndsTheInterruptedOne(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.PR, 1)
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX, ResumeWithin: time.Hour}).mustWait()
		a.interrupted()
		if err := r.h.Lock(call(2), a.l, lockd.Request{Ino: ino, Mode: queue.PR}); err != nil {
			t.Errorf("request in another mode = %v, want success", err)
		}
		r.h.Release(a.l)
		r.h.Release(holder)
		r.mustBeEmpty()
	})
}

// TestInterruptedConversion checks that an interrupted conversion keeps its old mode and its queue
// position.
func TestInterruptedConversion(t *testing.T) {
	for _, claim := range []bool{true, false} {
		bubble(t, func(r *rig) {
			first, second := r.twoShared()
			up := func() *pendingCall {
				return r.callAsync(1, first, func(c *lockd.Call, l *lockd.Lock) error {
					return r.h.Convert(c, l, lockd.Request{Mode: queue.EX, ResumeWithin: 20 * time.Millisecond})
				})
			}
			a := up().mustWait()
			a.interrupted()
			a = up().mustWait()
			a.interrupted()
			r.h.Release(second)
			r.mode(first, queue.PR)
			if claim {
				up().mustEnd(nil)
				faketime.Sleep(time.Second)
				r.mode(first, queue.EX)
			} else {
				faketime.Sleep(time.Second)
				r.mode(first, queue.PR)
				r.h.Release(r.lock(r.make("/a"), queue.PR, 9))
			}
			r.h.Release(first)
			r.mustBeEmpty()
		})
	}
}

// TestInterruptedConversionToPRKeepsCW checks that an interrupted conversion from CW to PR is
// withdrawn. Granting it would take CW away from a caller that is no longer waiting.
func TestInterruptedConversionToPRKeepsCW(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		first, second := r.lock(ino, queue.CW, 1), r.lock(ino, queue.CW, 2)
		toShared := lockd.Request{Mode: queue.PR, ResumeWithin: 20 * time.Millisecond}
		r.callAsync(1, first, func(c *lockd.Call, l *lockd.Lock) error { return r.h.Convert(c, l, toShared) }).mustWait().interrupted()
		r.h.Release(second)
		r.mode(first, queue.CW)
		third := r.request(3, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		faketime.Sleep(time.Second)
		third.mustWait()
		r.h.Release(first)
		third.mustEnd(nil)
		r.h.Release(third.l)
		r.mustBeEmpty()
	})
}

// TestInterruptedRequestSurvivesSessionLoss checks that an interrupted request can be retried after
// the session is lost.
func TestInterruptedRequestSurvivesSessionLoss(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		req := lockd.Request{Ino: ino, Mode: queue.EX, ResumeWithin: time.Second}
		waiting := r.request(2, req).mustWait()
		waiting.interrupted()
		r.log.EndSession(r.h.Session())
		synctest.Wait()
		r.again(2, waiting.l, req).mustEnd(nil)
		r.h.Release(waiting.l)
		unclaimed := r.request(3, lockd.Request{Ino: ino, Mode: queue.NL}).mustEnd(nil)
		r.h.Release(unclaimed.l)
		r.h.Release(holder)

		holder = r.lock(ino, queue.EX, 1)
		waiting = r.request(2, req).mustWait()
		waiting.interrupted()
		r.h.Release(holder)
		r.log.EndSession(r.h.Session())
		synctest.Wait()
		if err := waiting.l.Err(); err != nil {
			t.Errorf("error of an unclaimed grant after the session was lost = %v, want nil", err)
		}
		r.again(2, waiting.l, req).mustEnd(nil)
		r.h.Release(waiting.l)
		r.mustBeEmpty()
	})
}
