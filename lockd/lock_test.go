package lockd_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

var modes = []queue.Mode{queue.NL, queue.CR, queue.CW, queue.PR, queue.PW, queue.EX}

// TestTryLockFollowsModeCompatibility checks a try-lock in every mode against a held lock in
// every mode.
func TestTryLockFollowsModeCompatibility(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		for _, held := range modes {
			for _, asked := range modes {
				l := r.lock(ino, held, 1)
				var m lockd.Lock
				err := r.h.Lock(call(2), &m, lockd.Request{Ino: ino, Mode: asked, Flags: queue.NoQueue})
				want := error(nil)
				if !queue.Compatible(held, asked) {
					want = lockd.ErrBusy
				}
				if err != want {
					t.Errorf("%v held, %v tried: %v, want %v", held, asked, err, want)
				}
				r.h.Release(&m)
				r.h.Release(l)
			}
		}
		r.mustBeEmpty()
	})
}

func TestWaitAndRelease(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		first := r.lock(ino, queue.EX, 1)
		second := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		third := r.request(3, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		r.mode(second.l, queue.None)
		r.h.Release(first)
		second.mustEnd(nil)
		third.mustWait()
		r.mode(second.l, queue.EX)
		if first.Token() != 0 || second.l.Token() == 0 {
			t.Errorf("tokens = %d for the released lock and %d for the new one, want zero and nonzero", first.Token(), second.l.Token())
		}
		r.h.Release(second.l)
		third.mustEnd(nil)
		r.h.Release(third.l)
		r.mustBeEmpty()
	})
}

// TestOnlySlowRequestsPark checks that a request calls Call.Park if the host has to inspect
// processes in /proc for it, but not if it is granted or refused immediately.
func TestOnlySlowRequestsPark(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.h.Release(r.lock(ino, queue.EX, 1))
		warm := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
		if warm.parked.Load() != 0 {
			t.Errorf("a cached grant parked %d times, want 0", warm.parked.Load())
		}
		try := r.request(3, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		if try.parked.Load() != 0 || r.procs.looks != 0 {
			t.Errorf("a try-lock on a held file parked %d times with %d process lookups, want 0 and 0", try.parked.Load(), r.procs.looks)
		}
		above := r.request(4, lockd.Request{Ino: state.Root, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		if above.parked.Load() != 1 || r.procs.looks != 1 {
			t.Errorf("a try-lock on the directory parked %d times with %d process lookups, want 1 and 1", above.parked.Load(), r.procs.looks)
		}
		r.h.Release(warm.l)
	})
}

func TestTimeout(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		start := time.Now()
		r.request(2, lockd.Request{Ino: ino, Mode: queue.PR, Wait: 5 * time.Second}).mustEnd(lockd.ErrTimeout)
		if d := time.Since(start); d != 5*time.Second {
			t.Errorf("the request timed out after %v, want 5s", d)
		}
		r.h.Release(l)
		r.mustBeEmpty()
	})
}

func TestWithdrawnRequestBlocksNoOther(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.PR, 1)
		second := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		// This request queues behind the EX request.
		third := r.request(3, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		close(second.cancel)
		second.mustEnd(lockd.ErrInterrupted)
		third.mustEnd(nil)
		r.h.Release(second.l) // a harmless no-op
		r.h.Release(third.l)
		r.h.Release(l)
		r.mustBeEmpty()
	})
}

func TestLockErrors(t *testing.T) {
	bubbleWith(t, lockd.Config{Limits: lockd.Limits{Locks: 3, Waiters: 1}}, func(r *rig) {
		a, b, c := r.make("/a"), r.make("/b"), r.make("/c")
		var l lockd.Lock
		req := func(ino uint64, mode queue.Mode, flags queue.Flags) error {
			return r.h.Lock(call(1), &l, lockd.Request{Ino: ino, Mode: mode, Flags: flags})
		}
		for _, test := range []struct {
			name string
			err  error
			want error
		}{
			{"no such node", req(4711, queue.EX, 0), state.NotFound},
			{"no mode", req(a, queue.None, 0), lockd.ErrFlags},
			{"mode past the last", req(a, 77, 0), lockd.ErrFlags},
			{"expedite with EX", req(a, queue.EX, queue.Expedite), lockd.ErrFlags},
			{"quecvt without a conversion", req(a, queue.EX, queue.QueCvt), lockd.ErrFlags},
		} {
			if !errors.Is(test.err, test.want) {
				t.Errorf("%s: %v, want %v", test.name, test.err, test.want)
			}
		}
		for _, ino := range []uint64{b, c} {
			r.h.Release(r.lock(ino, queue.EX, 1)) // cache the host lock
		}
		held := r.lock(a, queue.EX, 1)
		if err := r.h.Lock(call(1), held, lockd.Request{Ino: a, Mode: queue.NL}); err != lockd.ErrBusy {
			t.Errorf("Lock on a held Lock = %v, want ErrBusy", err)
		}
		if err := r.h.Convert(call(1), &l, lockd.Request{Mode: queue.EX}); err != lockd.ErrBusy {
			t.Errorf("Convert on an unheld Lock = %v, want ErrBusy", err)
		}
		waiting := r.request(2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		r.request(3, lockd.Request{Ino: a, Mode: queue.EX}).mustEnd(lockd.ErrNoLocks)
		lb := r.lock(b, queue.EX, 4)
		r.request(5, lockd.Request{Ino: c, Mode: queue.EX}).mustEnd(lockd.ErrNoLocks)
		r.h.Release(lb)
		lc := r.lock(c, queue.EX, 5)
		r.h.Release(held)
		waiting.mustEnd(nil)
		r.h.Release(waiting.l)
		r.h.Release(lc)
		r.mustBeEmpty()
	})
}

func TestFreeLockIsGrantedAtTheLimitOfWaiters(t *testing.T) {
	bubbleWith(t, lockd.Config{Limits: lockd.Limits{Waiters: 1}}, func(r *rig) {
		busy := r.make("/busy")
		held := r.lock(busy, queue.EX, 1)
		waiting := r.request(2, lockd.Request{Ino: busy, Mode: queue.EX}).mustWait()
		r.request(3, lockd.Request{Ino: busy, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		r.request(3, lockd.Request{Ino: busy, Mode: queue.EX, Flags: queue.Try}).mustEnd(lockd.ErrBusy)
		if err := r.h.LockAsync(call(3), new(lockd.Lock), lockd.Request{Ino: busy, Mode: queue.EX}); err != lockd.ErrNoLocks {
			t.Errorf("asynchronous request beyond the waiter limit = %v, want ErrNoLocks", err)
		}
		for i, flags := range []queue.Flags{0, queue.NoQueue} {
			var l lockd.Lock
			if err := r.h.Lock(call(4), &l, lockd.Request{Ino: r.make(fmt.Sprint("/free", i)), Mode: queue.PR, Flags: flags}); err != nil {
				t.Fatalf("a free lock with flags %q: %v", flags, err)
			}
			if err := r.h.Convert(call(4), &l, lockd.Request{Mode: queue.EX, Flags: flags}); err != nil {
				t.Errorf("its conversion with flags %q: %v", flags, err)
			}
			if info, _ := r.h.DescribeLock(&l); info.Flags != flags {
				t.Errorf("it has the flags %q, want %q", info.Flags, flags)
			}
			r.h.Release(&l)
		}
		r.h.Release(held)
		waiting.mustEnd(nil)
		r.h.Release(waiting.l)
		r.mustBeEmpty()
	})
}

func TestWaitForASlowLogIsNotReported(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.m.SetDelay(time.Second)
		l := r.request(1, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
		if n := r.h.Status().Counters.Reports; n != 0 {
			t.Errorf("%d reports before the grant of a free lock", n)
		}
		r.h.Release(l)
	})
}

func TestConvert(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/d/a")
		l := r.lock(ino, queue.PR, 1)
		other := r.lock(ino, queue.PR, 2)
		if err := r.h.Convert(call(1), l, lockd.Request{Mode: queue.EX, Flags: queue.NoQueue}); err != lockd.ErrBusy {
			t.Errorf("non-blocking conversion = %v, want ErrBusy", err)
		}
		r.mode(l, queue.PR)
		up := r.callAsync(1, l, func(c *lockd.Call, l *lockd.Lock) error { return r.h.Convert(c, l, lockd.Request{Mode: queue.EX}) }).mustWait()
		// This request queues behind the conversion.
		newcomer := r.request(3, lockd.Request{Ino: ino, Mode: queue.CR}).mustWait()
		if err := r.h.Convert(call(2), other, lockd.Request{Mode: queue.NL}); err != nil {
			t.Errorf("conversion to NL = %v, want success", err)
		}
		up.mustEnd(nil)
		r.mode(l, queue.EX)
		newcomer.mustWait()
		token := l.Token()
		if err := r.h.Convert(call(1), l, lockd.Request{Mode: queue.NL}); err != nil {
			t.Error(err)
		}
		newcomer.mustEnd(nil)
		r.h.Release(newcomer.l)
		if err := r.h.Convert(call(1), l, lockd.Request{Mode: queue.EX}); err != nil || l.Token() <= token {
			t.Errorf("conversion back to EX: error %v, token %d; want nil and more than %d", err, l.Token(), token)
		}
		if err := r.h.Convert(call(1), l, lockd.Request{Mode: queue.EX, Flags: queue.QueCvt}); err != lockd.ErrFlags {
			t.Errorf("conversion to the same mode with QueCvt = %v, want ErrFlags", err)
		}
		r.h.Release(l)
		r.h.Release(other)
		r.mustBeEmpty()
	})
}

// TestConvertWithdrawn checks that a lock keeps its mode after an interrupt or timeout of its
// conversion.
func TestConvertWithdrawn(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l, other := r.lock(ino, queue.PR, 1), r.lock(ino, queue.PR, 2)
		up := r.callAsync(1, l, func(c *lockd.Call, l *lockd.Lock) error { return r.h.Convert(c, l, lockd.Request{Mode: queue.EX}) }).mustWait()
		if err := r.h.Convert(call(1), l, lockd.Request{Mode: queue.NL}); err != lockd.ErrBusy {
			t.Errorf("second concurrent conversion = %v, want ErrBusy", err)
		}
		close(up.cancel)
		up.mustEnd(lockd.ErrInterrupted)
		r.mode(l, queue.PR)
		r.callAsync(1, l, func(c *lockd.Call, l *lockd.Lock) error {
			return r.h.Convert(c, l, lockd.Request{Mode: queue.EX, Wait: time.Second})
		}).mustEnd(lockd.ErrTimeout)
		r.mode(l, queue.PR)
		if got := r.lock(ino, queue.PR, 3); got != nil {
			r.h.Release(got)
		}
		r.h.Release(l)
		r.h.Release(other)
		r.mustBeEmpty()
	})
}

// TestTokensGrow checks that tokens increase strictly across PW and EX grants, whatever else is
// granted in between.
func TestTokensGrow(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		var last uint64
		for i := range 100 {
			mode := []queue.Mode{queue.EX, queue.PW, queue.PR, queue.CW}[i%4]
			l := r.lock(ino, mode, 1)
			if token := l.Token(); (mode.Writes() && token <= last) || token < last {
				t.Fatalf("token %d for %v did not increase from %d", token, mode, last)
			}
			last = l.Token()
			r.h.Release(l)
		}
	})
}

// TestHierarchy checks that locks on a directory and locks below it exclude each other.
func TestHierarchy(t *testing.T) {
	bubble(t, func(r *rig) {
		file, dir := r.make("/db/t/r"), r.make("/db/")
		top := r.lock(dir, queue.EX, 1)
		below := r.request(2, lockd.Request{Ino: file, Mode: queue.CR}).mustWait()
		r.h.Release(top)
		below.mustEnd(nil)
		above := r.request(3, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
		r.lock(dir, queue.NL, 4)
		r.h.Release(below.l)
		above.mustEnd(nil)
	})
}

// TestOwnLocksDoNotBlockRequestsInTheirDirectory checks that process P, which holds db/x, can lock
// db/y and then db itself, even though process Q is already waiting for db.
func TestOwnLocksDoNotBlockRequestsInTheirDirectory(t *testing.T) {
	bubble(t, func(r *rig) {
		const p, q = 10, 20
		dir, x, y := r.make("/db/"), r.make("/db/x"), r.make("/db/y")
		lx := r.lock(x, queue.EX, p)
		lq := r.request(q, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
		ly := r.request(p, lockd.Request{Ino: y, Mode: queue.EX}).mustEnd(nil)
		stranger := r.request(30, lockd.Request{Ino: y, Mode: queue.NL}).mustEnd(nil)
		blocked := r.request(40, lockd.Request{Ino: r.h.View().Lookup(dir, "x").Ino, Mode: queue.CR}).mustWait()
		ld := r.request(p, lockd.Request{Ino: dir, Mode: queue.EX}).mustEnd(nil)
		r.h.Release(lx)
		r.h.Release(ly.l)
		lq.mustWait()
		r.h.Release(ld.l)
		lq.mustEnd(nil)
		r.h.Release(lq.l)
		blocked.mustEnd(nil)
		r.h.Release(stranger.l)
		r.h.Release(blocked.l)
		r.mustBeEmpty()
	})
}

// TestTryLockRecognizesInheritedLocks checks that a try-lock also recognizes the locks that its
// process has inherited.
func TestTryLockRecognizesInheritedLocks(t *testing.T) {
	bubble(t, func(r *rig) {
		dir, x := r.make("/db/"), r.make("/db/x")
		r.lock(x, queue.EX, 10)
		r.procs.set(func(p *processes) { p.heirs[10] = []uint32{11} })
		r.request(11, lockd.Request{Ino: dir, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(nil)
		r.request(12, lockd.Request{Ino: dir, Mode: queue.NL, Flags: queue.NoQueue}).mustEnd(nil)
		r.request(12, lockd.Request{Ino: dir, Mode: queue.CR, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
	})
}

// TestWaiterBelowDirectoryIsNotBlockedByLaterRequest checks that a waiting request below a
// directory is still granted after another process starts waiting for the directory.
func TestWaiterBelowDirectoryIsNotBlockedByLaterRequest(t *testing.T) {
	bubble(t, func(r *rig) {
		const p, q = 10, 20
		dir, x, y := r.make("/db/"), r.make("/db/x"), r.make("/db/y")
		lx := r.lock(x, queue.CR, p)
		holder := r.lock(y, queue.EX, 99)
		ly := r.request(p, lockd.Request{Ino: y, Mode: queue.EX}).mustWait()
		lq := r.request(q, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
		r.h.Release(holder)
		ly.mustEnd(nil)
		lq.mustWait()
		r.h.Release(lx)
		r.h.Release(ly.l)
		lq.mustEnd(nil)
	})
}

// TestReleasedDuringLookup releases locks while the host is inspecting processes for a request.
// Releasing the blocking lock must grant the request. Releasing the request's own Lock must make
// the request fail with ErrInterrupted.
func TestReleasedDuringLookup(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		var once sync.Once
		r.procs.during = func() { once.Do(func() { r.h.Release(holder) }) }
		second := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
		var l lockd.Lock
		r.procs.during = func() { r.h.Release(&l) }
		if err := r.h.Lock(call(3), &l, lockd.Request{Ino: ino, Mode: queue.EX}); err != lockd.ErrInterrupted {
			t.Errorf("Lock released during the lookup = %v, want ErrInterrupted", err)
		}
		r.h.Release(second.l)
		r.mustBeEmpty()
	})
}

func TestTTL(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX, TTL: 3 * time.Second}); err != nil {
			t.Fatal(err)
		}
		second := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX, TTL: time.Second}).mustWait()
		start := time.Now()
		second.mustEnd(nil)
		if d := time.Since(start); d != 3*time.Second {
			t.Errorf("the lock expired after %v, want 3s", d)
		}
		if l.Err() != lockd.ErrLost || r.h.CheckLock(l) != lockd.ErrLost || l.Mode() != queue.None {
			t.Errorf("after the TTL: error %v, mode %v; want ErrLost and no mode", l.Err(), l.Mode())
		}
		if got := rec.kinds(); got != "blocking:EX lost" {
			t.Errorf("notices = %q, want \"blocking:EX lost\"", got)
		}
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != lockd.ErrLost {
			t.Errorf("Lock on a lost Lock = %v, want ErrLost", err)
		}
		if err := r.h.Convert(call(1), l, lockd.Request{Mode: queue.NL}); err != lockd.ErrLost {
			t.Errorf("Convert on a lost Lock = %v, want ErrLost", err)
		}
		r.h.Release(l)
		r.h.Release(second.l) // stops its TTL timer
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil || r.h.CheckLock(l) != nil {
			t.Errorf("Lock after Release = %v, want a valid lock", err)
		}
		faketime.Sleep(time.Minute)
		if l.Err() != nil {
			t.Errorf("an old time to live took away a new lock: %v", l.Err())
		}
		r.h.Release(l)
		r.mustBeEmpty()
	})
}

// TestTTLDuringCommit lets a lock's TTL expire during a commit. The next holder must be granted the
// lock only after the commit is applied.
func TestTTLDuringCommit(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := new(lockd.Lock)
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX, TTL: time.Second}); err != nil {
			t.Fatal(err)
		}
		r.m.SetDeliveryPaused(true)
		commit := r.callAsync(1, l, func(c *lockd.Call, l *lockd.Lock) error {
			_, err := r.h.Commit(c, l, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte("new")}})
			return err
		})
		next := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX})
		faketime.Sleep(2 * time.Second)
		next.mustWait()
		r.m.SetDeliveryPaused(false)
		commit.mustEnd(nil)
		next.mustEnd(nil)
		if v := r.h.View().Node(ino).Value; string(v) != "new" || l.Err() != lockd.ErrLost {
			t.Errorf("next holder's value = %q, first holder's error = %v; want \"new\" and ErrLost", v, l.Err())
		}
	})
}

// TestAbandonedCommitPrecedesTheNextHolder lets a commit be applied after its caller has timed out.
// The next holder must not be granted the lock until the commit has been applied.
func TestAbandonedCommitPrecedesTheNextHolder(t *testing.T) {
	bubbleWith(t, lockd.Config{OpTimeout: time.Second}, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		r.m.SetDeliveryPaused(true)
		_, err := r.h.Commit(nil, l, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte("late")}})
		if err != lockd.ErrNoQuorum {
			t.Error(err)
		}
		r.h.Release(l)
		next := r.request(2, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		r.m.SetDeliveryPaused(false)
		next.mustEnd(nil)
		if v := r.h.View().Node(ino).Value; string(v) != "late" {
			t.Errorf("next holder's value = %q, want \"late\"", v)
		}
	})
}

// TestConversionKeepsSetsOrEndsTheTTL checks that a conversion can keep, replace or remove the TTL,
// and that converting to the same mode keeps the token.
func TestConversionKeepsSetsOrEndsTheTTL(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX, TTL: 3 * time.Second}); err != nil {
			t.Fatal(err)
		}
		token, start := l.Token(), time.Now()
		for _, c := range []struct {
			mode queue.Mode
			ttl  time.Duration
			ends time.Duration // expiry, relative to start; 0 means never
		}{{queue.EX, 3 * time.Second, 4 * time.Second}, {queue.EX, 0, 4 * time.Second}, {queue.EX, lockd.Forever, 0}, {queue.PR, time.Second, 5 * time.Second}} {
			faketime.Sleep(time.Second)
			if err := r.h.Convert(call(1), l, lockd.Request{Mode: c.mode, TTL: c.ttl}); err != nil {
				t.Fatalf("to %v for %v: %v", c.mode, c.ttl, err)
			}
			info, _ := r.h.DescribeLock(l)
			if left := info.TTL; (c.ends == 0 && left != 0) || (c.ends != 0 && left != c.ends-time.Since(start)) {
				t.Errorf("conversion to %v with TTL %v: wrong remaining TTL %v", c.mode, c.ttl, left)
			}
			if c.mode == queue.EX && l.Token() != token {
				t.Errorf("the token was %d and is %d", token, l.Token())
			}
		}
		faketime.Sleep(2 * time.Second)
		if l.Err() != lockd.ErrLost || rec.kinds() != "lost" {
			t.Errorf("after the TTL: error %v, notices %q; want ErrLost and \"lost\"", l.Err(), rec.kinds())
		}
		r.h.Release(l)
	})
}

func TestLockAsync(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		rec := [4]*recorder{{}, {}, {}, {}}
		var ls [4]*lockd.Lock
		for i := range ls {
			ls[i] = &lockd.Lock{Listener: rec[i]}
		}
		enqueue := func(i int, flags queue.Flags, want error) {
			t.Helper()
			if err := r.h.LockAsync(call(uint32(i+1)), ls[i], lockd.Request{Ino: ino, Mode: queue.EX, Flags: flags}); err != want {
				t.Errorf("enqueue %d: %v, want %v", i, err, want)
			}
		}
		enqueue(0, 0, nil)
		if got := rec[0].kinds(); got != "granted" {
			t.Errorf("first request's notices = %q, want \"granted\"", got)
		}
		enqueue(1, 0, nil)
		enqueue(2, queue.NoQueue, lockd.ErrBusy)
		enqueue(2, 0, nil)
		enqueue(3, 0, nil)
		if got := rec[0].kinds(); got != "blocking:EX" {
			t.Errorf("holder's notices = %q, want \"blocking:EX\"", got)
		}
		r.h.Release(ls[2]) // withdraws the request
		r.h.Release(ls[0])
		if got := rec[1].kinds(); got != "granted blocking:EX" {
			t.Errorf("second request's notices = %q, want \"granted blocking:EX\"", got)
		}
		r.h.Release(ls[1])
		for i, want := range []string{"", "", "", "granted"} {
			if got := rec[i].kinds(); i != 1 && got != want {
				t.Errorf("final notices of lock %d = %q, want %q", i, got, want)
			}
		}
		r.mode(ls[3], queue.EX)
		r.h.Release(ls[3])
		r.mustBeEmpty()
	})
}

// TestLockAsyncFails checks that the listener is notified when a queued asynchronous request fails.
func TestLockAsyncFails(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lock(ino, queue.EX, 1)
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		if err := r.h.LockAsync(call(2), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		go r.h.Drain(r.ctx(time.Second))
		synctest.Wait()
		list := rec.take()
		if len(list) != 1 || list[0].Kind != notice.Failed || list[0].Err != lockd.ErrDraining || list[0].Wanted != queue.EX {
			t.Errorf("notices = %+v, want one failure with ErrDraining", list)
		}
	})
}

// TestConvertAsync checks that the listener is notified of an asynchronous conversion's grant,
// timeout or deadlock, and that canceling a conversion leaves the lock unchanged.
func TestConvertAsync(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		told := first.Listener.(*recorder)
		convert := func(l *lockd.Lock, pid uint32, want lockd.Request) {
			t.Helper()
			if err := r.h.ConvertAsync(call(pid), l, want); err != nil {
				t.Fatal(err)
			}
		}
		check := func(want string, mode queue.Mode) {
			t.Helper()
			if got := told.kinds(); got != want {
				t.Errorf("notices = %q, want %q", got, want)
			}
			r.mode(first, mode)
		}
		convert(first, 1, lockd.Request{Mode: queue.CR})
		check("converted", queue.CR)
		convert(first, 1, lockd.Request{Mode: queue.CR})
		check("converted", queue.CR)
		convert(first, 1, lockd.Request{Mode: queue.PR})
		check("converted", queue.PR)

		convert(first, 1, lockd.Request{Mode: queue.EX, Wait: time.Second})
		check("", queue.PR)
		if err := r.h.ConvertAsync(call(1), first, lockd.Request{Mode: queue.EX}); err != lockd.ErrBusy {
			t.Errorf("second concurrent conversion = %v, want ErrBusy", err)
		}
		faketime.Sleep(time.Second)
		check("failed:EX", queue.PR)

		convert(first, 1, lockd.Request{Mode: queue.EX})
		if !r.h.Cancel(first) || r.h.Cancel(first) {
			t.Error("want the first Cancel to return true and the second false")
		}
		check("", queue.PR)

		convert(first, 1, lockd.Request{Mode: queue.EX})
		// Both processes keep running, as asynchronous callers do.
		r.procs.set(func(p *processes) { p.busy[1], p.busy[2] = true, true })
		start := time.Now()
		convert(second, 2, lockd.Request{Mode: queue.EX})
		faketime.Sleep(time.Second)
		list := second.Listener.(*recorder).take()
		if last := list[len(list)-1]; last.Kind != notice.Failed || last.Err != lockd.ErrDeadlock {
			t.Errorf("after %v, the younger conversion's notices = %v, want ErrDeadlock last", time.Since(start), list)
		}
		check("blocking:EX deadlock:EX", queue.PR)
		r.h.Release(second)
		check("converted", queue.EX)
		r.h.Release(first)
		r.mustBeEmpty()
	})
}

// TestListenerCanReleaseItsLock checks that a listener can release its lock from within a notice.
func TestListenerCanReleaseItsLock(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := new(lockd.Lock)
		l.Listener = listenFunc(func(n notice.Notice) {
			if n.Kind == notice.Blocking {
				r.h.Release(l)
			}
		})
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
	})
}

type listenFunc func(notice.Notice)

func (f listenFunc) Notice(n notice.Notice) { f(n) }

// TestInterruptsRaceGrants has many processes request, convert and release locks at random, with
// interrupts and timeouts. Incompatible modes must never be held together, and no lock may remain.
func TestInterruptsRaceGrants(t *testing.T) {
	seed := seedOf(t, 0)
	bubble(t, func(r *rig) {
		files := []uint64{r.make("/d/a"), r.make("/d/b"), r.make("/d/")}
		var users [3][queue.EX + 1]atomic.Int32
		check := func(f int, mode queue.Mode, delta int32) {
			users[f][mode].Add(delta)
			for other := queue.NL; delta > 0 && other <= queue.EX; other++ {
				n := users[f][other].Load()
				if other == mode {
					n--
				}
				if n > 0 && !queue.Compatible(mode, other) {
					t.Errorf("incompatible modes %v and %v are held together", mode, other)
				}
			}
		}
		var work sync.WaitGroup
		for g := range uint32(16) {
			work.Go(func() {
				rnd := rand.New(rand.NewPCG(seed, uint64(g)))
				for range 200 {
					cancel := make(chan struct{})
					c := &lockd.Call{PID: g + 1, Cancel: cancel}
					if rnd.IntN(2) == 0 {
						time.AfterFunc(time.Duration(rnd.IntN(2000))*time.Microsecond, func() { close(cancel) })
					}
					f, mode := rnd.IntN(3), modes[rnd.IntN(len(modes))]
					req := lockd.Request{Ino: files[f], Mode: mode, Wait: time.Duration(rnd.IntN(3)) * time.Millisecond}
					if rnd.IntN(2) == 0 {
						req.ResumeWithin = time.Millisecond
					}
					var l lockd.Lock
					err := r.h.Lock(c, &l, req)
					if err == lockd.ErrInterrupted && rnd.IntN(2) == 0 {
						err = r.h.Lock(&lockd.Call{PID: g + 1}, &l, req)
					}
					if err != nil {
						if l.Mode() != queue.None {
							t.Errorf("Lock failed with %v, but the mode is %v", err, l.Mode())
						}
						continue
					}
					check(f, mode, 1)
					time.Sleep(time.Duration(rnd.IntN(1500)) * time.Microsecond)
					to := modes[rnd.IntN(len(modes))]
					check(f, mode, -1)
					if err := r.h.Convert(c, &l, lockd.Request{Mode: to, Wait: time.Millisecond}); err == nil {
						mode = to
					}
					if l.Mode() != mode {
						t.Errorf("mode %v, want %v", l.Mode(), mode)
					}
					check(f, mode, 1)
					time.Sleep(time.Duration(rnd.IntN(500)) * time.Microsecond)
					check(f, mode, -1)
					r.h.Release(&l)
				}
			})
		}
		work.Wait()
		faketime.Sleep(time.Second) // until interrupted requests are withdrawn
		r.mustBeEmpty()
		for _, ino := range files {
			r.h.Release(r.lock(ino, queue.EX, 99))
		}
	})
}

// TestReleaseRacesWait checks that closing a descriptor interrupts another thread's request on it.
func TestReleaseRacesWait(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		waiting := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		r.h.Release(waiting.l)
		waiting.mustEnd(lockd.ErrInterrupted)
		r.h.Release(holder)
		r.mustBeEmpty()
	})
}

func TestWarmPathAllocatesNothing(t *testing.T) {
	h, inos := startBench(t, 1)
	var l lockd.Lock
	c := &lockd.Call{PID: 1}
	n := testing.AllocsPerRun(200, func() {
		if err := h.Lock(c, &l, lockd.Request{Ino: inos[0], Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		if err := h.CheckLock(&l); err != nil {
			t.Fatal(err)
		}
		h.Release(&l)
	})
	if n != 0 {
		t.Errorf("a cached grant made %v allocations, want 0", n)
	}
}

// TestLockBelongsToProcessAfterThreadExits checks that a lock still belongs to its process after
// the requesting thread exits.
func TestLockBelongsToProcessAfterThreadExits(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.procs.set(func(p *processes) { p.of[5], p.of[6] = 1, 1 })
		l := r.lock(ino, queue.EX, 5)
		faketime.Sleep(time.Second)
		r.procs.set(func(p *processes) { p.gone[5] = true })
		if list := r.h.Locks(ino); list[0].PID != 5 || list[0].Tgid != 1 || list[0].Comm != "commB" {
			t.Errorf("listing = %+v, want thread 5 of process 1 (commB)", list[0])
		}
		r.request(6, lockd.Request{Ino: ino, Mode: queue.PR}).mustEnd(lockd.ErrDeadlock)
		r.h.Release(l)
		if list := r.h.Locks(ino); len(list) != 0 {
			t.Errorf("listing after the release = %+v, want none", list)
		}
	})
}

// TestPendingLimit checks that a command is refused if it would take the total size of the commands
// in flight beyond Limits.Pending.
func TestPendingLimit(t *testing.T) {
	bubbleWith(t, lockd.Config{Limits: lockd.Limits{Pending: 1000}}, func(r *rig) {
		ino := r.make("/a")
		r.m.SetDelay(time.Second)
		big := strings.Repeat("x", 600)
		commit := func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Execute(c, appendTo(ino, big))
			return err
		}
		first := r.callAsync(1, nil, commit).mustWait()
		r.callAsync(2, nil, commit).mustEnd(lockd.ErrNoQuorum)
		first.mustEnd(nil)
		r.callAsync(2, nil, commit).mustEnd(nil)
	})
}
