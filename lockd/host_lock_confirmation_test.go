package lockd_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// confirm calls ConfirmLock on the given host, and fails the test unless it returns the expected
// result and error.
func (r *rig) confirm(on *lockd.Host, l lockd.LockRef, held bool, want error) {
	r.Helper()
	if _, err := on.Barrier(nil); err != nil {
		r.Fatal(err)
	}
	if got, err := on.ConfirmLock(nil, l); got != held || !errors.Is(err, want) {
		r.Errorf("%s: ConfirmLock(%+v) = %v, %v; want %v, %v", on.Name(), l, got, err, held, want)
	}
}

// TestConfirmLockAsksTheHolder checks that ConfirmLock asks the holder's host directly, instead of
// trusting that host's reports. If the host does not respond, ConfirmLock must fail.
func TestConfirmLockAsksTheHolder(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, m2 := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		l := r.requestOn(host2, 1, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
		first := lockd.LockRef{Ino: ino, Mode: queue.EX, Token: l.Token()}
		r.confirm(r.h, first, true, nil)
		r.confirm(host2, first, true, nil)
		r.confirm(r.h, lockd.LockRef{Ino: ino, Mode: queue.PR, Token: first.Token}, false, nil)

		m2.SetPartitioned(true)
		r.confirm(r.h, first, false, lockd.ErrHostUnreachable)
		m2.SetPartitioned(false)
		host2.Release(l)
		r.confirm(r.h, first, false, nil)

		// Another process on that host gets the lock without a log entry.
		next := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
		second := lockd.LockRef{Ino: ino, Mode: queue.EX, Token: next.Token()}
		r.confirm(r.h, first, false, nil)
		r.confirm(r.h, second, true, nil)
		host2.Release(next)

		// The host lock is gone: no host needs to be asked.
		mine := r.lock(ino, queue.EX, 3)
		m2.SetPartitioned(true)
		r.confirm(r.h, second, false, nil)
		r.confirm(r.h, lockd.LockRef{Ino: ino, Mode: queue.EX, Token: mine.Token()}, true, nil)
	})
}

// TestConfirmSharedLock checks that if several hosts could have the lock, a confirmation from one
// is enough.
func TestConfirmSharedLock(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, m2 := r.start(lockd.Config{Name: "host2"})
		host3, _ := r.start(lockd.Config{Name: "host3"})
		ino := r.make("/a")
		a := r.requestOn(host2, 1, lockd.Request{Ino: ino, Mode: queue.PR}).mustEnd(nil).l
		b := r.requestOn(host3, 2, lockd.Request{Ino: ino, Mode: queue.PR}).mustEnd(nil).l
		ofA, ofB := lockd.LockRef{Ino: ino, Mode: queue.PR, Token: a.Token()}, lockd.LockRef{Ino: ino, Mode: queue.PR, Token: b.Token()}
		r.confirm(r.h, ofA, true, nil)
		r.confirm(r.h, ofB, true, nil)
		m2.SetPartitioned(true)
		r.confirm(r.h, ofB, true, nil)
		host3.Release(b)
		r.confirm(r.h, ofA, false, lockd.ErrHostUnreachable)
	})
}

// TestHoldsLockWaitsForClosedDescriptors checks that HoldsLock waits for pending closes to be
// processed, and fails if that times out.
func TestHoldsLockWaitsForClosedDescriptors(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var settled error
		h := lockd.New(lockd.Config{Name: "host1"})
		h.OnConfirm(func(context.Context, uint64) error { return settled })
		if held, err := h.HoldsLock(t.Context(), lockd.LockRef{Ino: 1, Mode: queue.EX}); held || err != nil {
			t.Errorf("HoldsLock without a lock = %v, %v; want false, nil", held, err)
		}
		settled = context.DeadlineExceeded
		if held, err := h.HoldsLock(t.Context(), lockd.LockRef{Ino: 1, Mode: queue.EX}); held || !errors.Is(err, settled) {
			t.Errorf("HoldsLock with a pending close = %v, %v; want false and the timeout", held, err)
		}
	})
}

// TestUnclaimedGrantDoesNotConfirmAReleasedLock grants PR to an interrupted request. Readers share
// a token, so that grant has the sequencer of an earlier reader, although no program holds it.
func TestUnclaimedGrantDoesNotConfirmAReleasedLock(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		request := lockd.Request{Ino: ino, Mode: queue.PR, ResumeWithin: time.Second}
		reader := r.request(2, request).mustWait()
		reader.interrupted()
		r.must(r.h.Convert(call(1), holder, lockd.Request{Mode: queue.PR}))
		ref := lockd.LockRef{Ino: ino, Mode: queue.PR, Token: holder.Token()}
		r.h.Release(holder)
		r.confirm(r.h, ref, false, nil)

		r.must(r.h.Lock(call(2), reader.l, request))
		r.confirm(r.h, ref, true, nil)
	})
}
