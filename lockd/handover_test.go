package lockd_test

import (
	"bytes"
	"context"
	"encoding/gob"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// reencode passes x through gob, as a reload does.
func reencode[T any](r *rig, x T) (y T) {
	r.Helper()
	var b bytes.Buffer
	r.must(gob.NewEncoder(&b).Encode(x))
	r.must(gob.NewDecoder(&b).Decode(&y))
	return y
}

// takeOver simulates a reload. It replaces the rig's host with a new one that imports the given
// locks. It then calls the given function, which must replay the requests that were waiting.
func (r *rig) takeOver(locks []*lockd.Lock, again func()) {
	r.Helper()
	r.takeOverWithTTL(0, locks, again)
}

// takeOverWithTTL simulates a reload in which the new daemon has the given Config.SessionTTL.
func (r *rig) takeOverWithTTL(ttl time.Duration, locks []*lockd.Lock, again func()) {
	r.Helper()
	r.takeOverWithGuard(ttl, nil, locks, again)
}

// takeOverWithGuard simulates a reload in which the new daemon has the given Config.SessionTTL and
// Config.Guard.
func (r *rig) takeOverWithGuard(ttl time.Duration, guard lockd.Guard, locks []*lockd.Lock, again func()) {
	r.Helper()
	old := r.h
	r.must(old.Suspend(context.Background()))
	x := reencode(r, old.Export())
	cfg := lockd.Config{
		Name: old.Name(), Log: r.m, IsReload: true, Processes: r.procs, BootID: "boot", Now: func() int64 { return time.Now().UnixNano() },
		Logger: slog.New(slog.NewTextHandler(r.Output(), nil)), SessionTTL: ttl, Guard: guard,
	}
	r.h = lockd.New(cfg)
	r.must(r.h.ImportSession(old.View(), x))
	for _, l := range locks {
		ino := l.Ino()
		x := reencode(r, l.Export())
		*l = lockd.Lock{}
		r.h.ImportLock(l, ino, x)
	}
	r.h.FinishImport()
	r.m.Replace(r.h)
	old.Abandon()
	again()
	r.h.FinishReload()
	r.h.StartProposing()
	r.Cleanup(func() { r.h.Close() })
	synctest.Wait()
}

// TestReloadKeepsOrderOfAsyncRequests imports asynchronous requests before the lock that blocks
// them. They must still wait for it, in their original order.
func TestReloadKeepsOrderOfAsyncRequests(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		held := r.lock(ino, queue.PR, 1)
		converting, requested, last := r.lock(ino, queue.PR, 2), new(lockd.Lock), new(lockd.Lock)
		r.must(r.h.ConvertAsync(call(2), converting, lockd.Request{Mode: queue.EX}))
		r.must(r.h.LockAsync(call(3), requested, lockd.Request{Ino: ino, Mode: queue.EX}))
		faketime.Sleep(time.Millisecond)
		r.must(r.h.LockAsync(call(4), last, lockd.Request{Ino: ino, Mode: queue.EX, Wait: time.Minute}))
		r.takeOver([]*lockd.Lock{last, requested, converting, held}, func() {})
		r.mode(held, queue.PR)
		r.mode(converting, queue.PR)
		r.h.Release(held)
		synctest.Wait()
		r.mode(converting, queue.EX)
		r.mode(requested, queue.None)
		r.h.Release(converting)
		synctest.Wait()
		r.mode(requested, queue.EX)
		faketime.Sleep(2 * time.Minute)
		r.h.Release(requested)
		synctest.Wait()
		r.mode(last, queue.None) // it has timed out
		r.mustBeEmpty()
	})
}

func TestTryLockFindsOwnLocksDuringAReload(t *testing.T) {
	bubble(t, func(r *rig) {
		dir, a, b := r.make("/d/"), r.make("/d/a"), r.make("/d/b")
		r.h.Release(r.lock(b, queue.EX, 1)) // cache it, because nothing is proposed during a reload
		held, waiting := r.lock(a, queue.PR, 1), new(lockd.Lock)
		r.must(r.h.LockAsync(call(2), waiting, lockd.Request{Ino: dir, Mode: queue.EX}))
		r.takeOver([]*lockd.Lock{held, waiting}, func() {
			if err := r.h.Lock(call(1), new(lockd.Lock), lockd.Request{Ino: b, Mode: queue.PR, Flags: queue.NoQueue}); err != nil {
				t.Errorf("try-lock on a free file = %v, want success", err)
			}
		})
	})
}

// TestReloadKeepsLocksAndWaits checks that held locks keep their modes and tokens across a reload,
// and that requests waiting for local or remote locks keep their queue positions.
func TestReloadKeepsLocksAndWaits(t *testing.T) {
	bubble(t, func(r *rig) {
		a, b, dir := r.make("/a"), r.make("/b"), r.make("/d/")
		file := r.make("/d/f")
		other, _ := r.start(lockd.Config{Name: "host2"})

		heldA, heldFile := r.lock(a, queue.EX, 1), r.lock(file, queue.PR, 1)
		heldB := new(lockd.Lock)
		r.must(other.Lock(call(9), heldB, lockd.Request{Ino: b, Mode: queue.EX}))
		token := heldA.Token()
		waitsHere := r.request(2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		waitsForB := r.request(3, lockd.Request{Ino: b, Mode: queue.PW}).mustWait()
		faketime.Sleep(200 * time.Millisecond) // simultaneous requests of two hosts have no order
		waitsThere := r.callAsync(8, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error {
			return other.Lock(c, l, lockd.Request{Ino: b, Mode: queue.EX})
		}).mustWait()
		faketime.Sleep(200 * time.Millisecond) // until the locks and waits are reported

		var again, againB *pendingCall
		r.takeOver([]*lockd.Lock{heldA, heldFile}, func() {
			again = r.request(2, lockd.Request{Ino: a, Mode: queue.EX})
			againB = r.request(3, lockd.Request{Ino: b, Mode: queue.PW})
		})
		waitsHere.mustWait().interrupted() // the old daemon never replies
		waitsForB.mustWait().interrupted()
		again.mustWait()
		againB.mustWait()
		r.mode(heldA, queue.EX)
		r.mode(heldFile, queue.PR)
		if heldA.Token() != token {
			t.Errorf("token after the reload = %d, want %d", heldA.Token(), token)
		}
		busy := new(lockd.Lock)
		if err := other.Lock(call(7), busy, lockd.Request{Ino: dir, Mode: queue.EX, Flags: queue.NoQueue}); err != lockd.ErrBusy {
			t.Errorf("remote try-lock on the held file's directory = %v, want ErrBusy", err)
		}

		r.h.Release(heldA)
		again.mustEnd(nil)
		if again.l.Token() <= token {
			t.Errorf("next token = %d, want more than %d", again.l.Token(), token)
		}
		other.Release(heldB)
		againB.mustEnd(nil) // it was queued before the other host's request
		waitsThere.mustWait()
		r.h.Release(againB.l)
		waitsThere.mustEnd(nil)
		other.Release(waitsThere.l)
		r.h.Release(again.l)
		r.h.Release(heldFile)

		faketime.Sleep(time.Minute) // the session is renewed
		if r.h.CheckLease() != nil || r.h.Status().Losses != 0 {
			t.Error("the session was lost")
		}
		r.mustBeEmpty()
	})
}

// TestReloadKeepsByteRanges checks that held and waiting byte ranges survive a reload.
func TestReloadKeepsByteRanges(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		held := lockd.Range{Owner: 1, Write: true, Start: 0, End: 9, PID: 1}
		want := lockd.Range{Owner: 2, Write: true, Start: 5, End: 20, PID: 2}
		_, err := r.h.LockRange(call(1), ino, held, false)
		r.must(err)
		wait := func() *pendingCall {
			return r.callAsync(2, nil, func(c *lockd.Call, _ *lockd.Lock) error {
				_, err := r.h.LockRange(c, ino, want, true)
				return err
			})
		}
		former := wait().mustWait()
		var again *pendingCall
		r.takeOver(nil, func() { again = wait() })
		close(former.cancel)
		<-former.done
		again.mustWait()
		r.must(r.h.UnlockRange(call(1), ino, held))
		again.mustEnd(nil)
		n := 0
		for range r.h.View().RangeWaits(ino) {
			n++
		}
		if n > 0 {
			t.Errorf("%d waits are left", n)
		}
		r.must(r.h.UnlockRange(call(2), ino, want))
	})
}

// TestSuspendedHostResumes checks that a host works normally after Resume, and that Suspend fails
// while a command is in flight.
func TestSuspendedHostResumes(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		held := r.lock(ino, queue.EX, 1)
		waits := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		r.must(r.h.Suspend(context.Background()))
		r.h.Resume()
		r.m.SetPartitioned(true)
		stuck := r.callAsync(3, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Commit(c, held, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte("x")}})
			return err
		}).mustWait()
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		if err := r.h.Suspend(ctx); err == nil {
			t.Fatal("suspended while a commit waits for the cluster")
		}
		r.m.SetPartitioned(false)
		stuck.mustEnd(nil)
		r.h.Release(held)
		waits.mustEnd(nil)
		r.h.Release(waits.l)
		r.mustBeEmpty()
	})
}

// TestReloadKeepsRequestTimeout checks that a reload does not restart a request's timeout.
func TestReloadKeepsRequestTimeout(t *testing.T) {
	bubble(t, func(r *rig) {
		request := lockd.Request{Ino: r.make("/a"), Mode: queue.EX, Wait: 4 * time.Second}
		held := r.lock(request.Ino, queue.EX, 1)
		former, began := r.request(2, request).mustWait(), time.Now()
		faketime.Sleep(3 * time.Second)
		var again *pendingCall
		r.takeOver([]*lockd.Lock{held}, func() { again = r.request(2, request) })
		former.interrupted()
		<-again.done
		if took := time.Since(began); again.err != lockd.ErrTimeout || took != request.Wait {
			t.Errorf("the request ended after %v with %v, want ErrTimeout after 4s", took, again.err)
		}
		r.h.Release(held)
	})
}

// TestReloadLeavesNoStaleReports checks that a reload leaves no stale report, either for an
// asynchronous request that is replayed or for a lock that is not handed over.
func TestReloadLeavesNoStaleReports(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		held, requested := r.lock(ino, queue.EX, 1), new(lockd.Lock)
		r.lock(ino, queue.NL, 2)
		r.must(r.h.LockAsync(call(3), requested, lockd.Request{Ino: ino, Mode: queue.EX}))
		mustHaveReports := func(want int) {
			t.Helper()
			faketime.Sleep(time.Second)
			if reports := slices.Collect(r.h.View().AllReports()); len(reports) != want {
				t.Errorf("%d reports, want %d", len(reports), want)
			}
		}
		mustHaveReports(3)
		r.takeOver([]*lockd.Lock{held, requested}, func() {})
		mustHaveReports(2)
		r.h.Release(requested)
		r.h.Release(held)
		mustHaveReports(0)
	})
}

// TestReloadWaitsForARenewal checks that AwaitFreshLease blocks while renewals are failing.
func TestReloadWaitsForARenewal(t *testing.T) {
	bubble(t, func(r *rig) {
		await := func(limit time.Duration) error {
			ctx, cancel := context.WithTimeout(context.Background(), limit)
			defer cancel()
			return r.h.AwaitFreshLease(ctx)
		}
		r.must(await(0))
		r.m.SetPartitioned(true)
		faketime.Sleep(4 * time.Second)
		if await(time.Second) == nil {
			t.Error("a lease that was not renewed counts as fresh")
		}
		r.m.SetPartitioned(false)
		r.must(await(2 * time.Second))
	})
}

// After a reload, the lease must follow the TTL that the session was opened with, because the
// cluster ignores the new daemon's configuration. A longer lease would outlast the session, and a
// shorter one might expire immediately.
func TestReloadKeepsSessionTTL(t *testing.T) {
	for _, ttl := range []time.Duration{500 * time.Millisecond, time.Minute} {
		bubble(t, func(r *rig) {
			session, opened := r.h.Session(), r.h.SessionTTL()
			faketime.Sleep(time.Second)
			r.takeOverWithTTL(ttl, nil, func() {})
			faketime.Sleep(3 * opened)
			if left := r.h.LeaseLeft(); r.h.Session() != session || left > opened || left < opened/2 {
				t.Errorf("with %v: session %d has become %d, and %v of %v are left", ttl, session, r.h.Session(), left, opened)
			}
		})
	}
}
