package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// converting converts a lock in a goroutine.
func (r *rig) converting(l *lockd.Lock, pid uint32, mode queue.Mode, flags queue.Flags) *pendingCall {
	return r.callAsync(pid, l, func(c *lockd.Call, l *lockd.Lock) error {
		return r.h.Convert(c, l, lockd.Request{Mode: mode, Flags: flags})
	})
}

// twoShared takes a PR lock on the same file for each of two processes.
func (r *rig) twoShared() (first, second *lockd.Lock) {
	ino := r.make("/a")
	first = &lockd.Lock{Listener: &recorder{}}
	second = &lockd.Lock{Listener: &recorder{}}
	for i, l := range []*lockd.Lock{first, second} {
		if err := r.h.Lock(call(uint32(i+1)), l, lockd.Request{Ino: ino, Mode: queue.PR}); err != nil {
			r.Fatal(err)
		}
	}
	return first, second
}

// TestConversionDeadlock checks that when two conversions wait for each other, the younger one
// fails immediately, and the older one is granted when the victim releases its lock.
func TestConversionDeadlock(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		start := time.Now()
		a := r.converting(first, 1, queue.EX, 0).mustWait()
		b := r.converting(second, 2, queue.EX, 0).mustEnd(lockd.ErrDeadlock)
		if d := time.Since(start); d > time.Second {
			t.Errorf("the deadlock was broken after %v, want at most 1s", d)
		}
		a.mustWait()
		r.mode(b.l, queue.PR)
		if got := b.l.Listener.(*recorder).kinds(); got != "blocking:EX deadlock:EX" {
			t.Errorf("victim's notices = %q, want blocking:EX and deadlock:EX", got)
		}
		if got := a.l.Listener.(*recorder).kinds(); got != "blocking:EX deadlock:EX" {
			t.Errorf("survivor's notices = %q, want blocking:EX and deadlock:EX", got)
		}
		r.h.Release(second)
		a.mustEnd(nil)
		r.h.Release(first)
		if n := r.h.Status().Deadlocks; n != 1 {
			t.Errorf("failed requests = %d, want 1", n)
		}
		r.mustBeEmpty()
	})
}

// TestConversionDeadlockThreads checks that if another thread could release one of the locks, two
// conversions that wait for each other count as a deadlock only after Config.DeadlockWait.
func TestConversionDeadlockThreads(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		r.procs.set(func(p *processes) { p.busy[1] = true })
		start := time.Now()
		a := r.converting(first, 1, queue.EX, 0).mustWait()
		r.converting(second, 2, queue.EX, 0).mustEnd(lockd.ErrDeadlock)
		if d := time.Since(start); d < 10*time.Second || d > 11*time.Second {
			t.Errorf("the deadlock was broken after %v, want 10s to 11s", d)
		}
		r.h.Release(second)
		a.mustEnd(nil)
	})
}

// TestConversionDeadlockOnceAllThreadsWait checks that a deadlock is broken as soon as the last
// running thread blocks too.
func TestConversionDeadlockOnceAllThreadsWait(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		r.procs.set(func(p *processes) { p.busy[1] = true })
		r.converting(first, 1, queue.EX, 0).mustWait()
		b := r.converting(second, 2, queue.EX, 0).mustWait()
		faketime.Sleep(3 * time.Second)
		b.mustWait()
		r.procs.set(func(p *processes) { p.busy[1] = false })
		start := time.Now()
		b.mustEnd(lockd.ErrDeadlock)
		if d := time.Since(start); d > time.Second {
			t.Errorf("the deadlock was broken after %v, want at most 1s", d)
		}
	})
}

// TestNoConversionDeadlockIfAThreadReleases checks that there is no victim if another thread
// releases its lock before Config.DeadlockWait.
func TestNoConversionDeadlockIfAThreadReleases(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		r.procs.set(func(p *processes) { p.busy[1] = true })
		a := r.converting(first, 1, queue.EX, 0).mustWait()
		b := r.converting(second, 2, queue.EX, 0).mustWait()
		faketime.Sleep(2 * time.Second)
		close(a.cancel)
		a.mustEnd(lockd.ErrInterrupted)
		b.mustWait()
		r.h.Release(first)
		b.mustEnd(nil)
		if n := r.h.Status().Deadlocks; n != 0 {
			t.Errorf("failed requests = %d, want 0", n)
		}
	})
}

func TestNegativeDeadlockWaitNeverTimesOut(t *testing.T) {
	bubbleWith(t, lockd.Config{DeadlockWait: -1}, func(r *rig) {
		first, second := r.twoShared()
		r.procs.set(func(p *processes) { p.busy[1] = true })
		a := r.converting(first, 1, queue.EX, 0).mustWait()
		b := r.converting(second, 2, queue.EX, 0).mustWait()
		faketime.Sleep(time.Hour)
		a.mustWait()
		b.mustWait()
		close(b.cancel)
		b.mustEnd(lockd.ErrInterrupted)
		r.h.Release(second)
		a.mustEnd(nil)
	})
}

// TestNoDlckWt checks that a request with NoDlckWt is neither a victim nor part of a cycle.
func TestNoDlckWt(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		a := r.converting(first, 1, queue.EX, queue.NoDlckWt).mustWait()
		b := r.converting(second, 2, queue.EX, 0).mustWait()
		faketime.Sleep(time.Minute)
		a.mustWait()
		b.mustWait()
		close(a.cancel)
		a.mustEnd(lockd.ErrInterrupted)
		r.h.Release(first)
		b.mustEnd(nil)
	})
}

// TestEachCycleOfThreeConversionsHasOneVictim converts three shared locks on one resource to EX.
// Two conversions fail, and the oldest is granted.
func TestEachCycleOfThreeConversionsHasOneVictim(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		ino := r.make("/a")
		third := r.lock(ino, queue.PR, 3)
		a := r.converting(first, 1, queue.EX, 0).mustWait()
		r.converting(second, 2, queue.EX, 0).mustEnd(lockd.ErrDeadlock)
		r.converting(third, 3, queue.EX, 0).mustEnd(lockd.ErrDeadlock)
		a.mustWait()
		r.h.Release(second)
		a.mustWait()
		r.h.Release(third)
		a.mustEnd(nil)
	})
}

// TestSelfDeadlock simulates `exec 9<>/locks/a; echo x > /locks/a`. The second request must fail
// with ErrDeadlock, because it is blocked by a lock of its own process that nobody else can
// release.
func TestSelfDeadlock(t *testing.T) {
	for _, test := range []struct {
		name   string
		pid    uint32
		set    func(p *processes)
		queued bool // another process is ahead in the queue
	}{
		{name: "one process", pid: 1},
		{name: "a thread of it", pid: 7, set: func(p *processes) { p.of[7] = 1 }},
		{name: "an heir", pid: 8, set: func(p *processes) { p.heirs[1] = []uint32{8} }},
		{name: "behind another", pid: 1, queued: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubble(t, func(r *rig) {
				ino := r.make("/a")
				l := r.lock(ino, queue.EX, 1)
				if test.set != nil {
					r.procs.set(test.set)
				}
				var other *pendingCall
				if test.queued {
					other = r.request(50, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
				}
				start := time.Now()
				r.request(test.pid, lockd.Request{Ino: ino, Mode: queue.PW}).mustEnd(lockd.ErrDeadlock)
				if d := time.Since(start); d > 10*time.Millisecond {
					t.Errorf("the deadlock was broken after %v, want at most 10ms", d)
				}
				r.h.Release(l)
				if other != nil {
					other.mustEnd(nil)
					r.h.Release(other.l)
				}
				r.mustBeEmpty()
			})
		})
	}
}

// TestSelfDeadlockThreads tests a thread that waits for a lock held by its own process. No matter
// how long the wait lasts, it is not a deadlock while another thread of the process is running.
func TestSelfDeadlockThreads(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		r.procs.set(func(p *processes) { p.of[2], p.busy[1] = 1, true })
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		faketime.Sleep(2 * time.Second)
		a.mustWait()
		r.h.Release(l)
		a.mustEnd(nil)
		r.h.Release(a.l)
		l = r.lock(ino, queue.EX, 1)
		a = r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Hour) // a thread may work under a lock for a long time
		a.mustWait()
		r.procs.set(func(p *processes) { p.busy[1] = false })
		start := time.Now()
		a.mustEnd(lockd.ErrDeadlock)
		if d := time.Since(start); d > time.Second {
			t.Errorf("the deadlock was broken after %v, want at most 1s", d)
		}
		r.h.Release(l)
	})
}

// TestNoSelfDeadlockForUnrelatedProcesses checks that waiting for an unrelated process's lock is
// never reported as a deadlock, however long it takes.
func TestNoSelfDeadlockForUnrelatedProcesses(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		// PID 0 stands for a process in another PID namespace.
		b := r.request(0, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Hour)
		a.mustWait()
		b.mustWait()
		r.h.Release(l)
		a.mustEnd(nil)
		r.h.Release(a.l)
		b.mustEnd(nil)
		r.h.Release(b.l)
		r.mustBeEmpty()
	})
}

// TestWaitingThreadsShareOneProcessCheck has many threads wait for a lock that their own process
// holds. The host must inspect that process once for all of them, not once per thread.
func TestWaitingThreadsShareOneProcessCheck(t *testing.T) {
	const threads = 100
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.procs.set(func(p *processes) {
			for i := range threads {
				p.of[uint32(100+i)] = 1
			}
			p.busy[1] = true
		})
		held := r.lock(ino, queue.EX, 1)
		var waits []*pendingCall
		for i := range threads {
			waits = append(waits, r.request(uint32(100+i), lockd.Request{Ino: ino, Mode: queue.PR}))
		}
		faketime.Sleep(time.Second)
		r.procs.set(func(p *processes) {
			if p.asked == 0 || p.asked > 8 {
				t.Errorf("inspected the processes %d times in a second, want about 4", p.asked)
			}
		})
		r.h.Release(held)
		for _, w := range waits {
			w.mustEnd(nil)
			r.h.Release(w.l)
		}
		r.mustBeEmpty()
	})
}

// TestSelfDeadlockWithHeir has a process wait for its own lock while a background child also has
// the descriptor. The child might release the lock, so the request must fail only after
// Config.DeadlockWait.
func TestSelfDeadlockWithHeir(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.procs.set(func(p *processes) { p.heirs[1] = []uint32{2}; p.busy[2] = true })
		held := r.lock(ino, queue.EX, 1)
		start := time.Now()
		r.request(1, lockd.Request{Ino: ino, Mode: queue.PW}).mustWait().mustEnd(lockd.ErrDeadlock)
		if d := time.Since(start); d < 10*time.Second || d > 11*time.Second {
			t.Errorf("the deadlock was broken after %v, want 10s to 11s", d)
		}
		r.h.Release(held)
		r.mustBeEmpty()
	})
}

func TestTwoConversionsOfOneProcessEndAfterTheDeadlockWait(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.procs.set(func(p *processes) { p.of[2], p.of[3], p.busy[1] = 1, 1, true })
		a, b := r.lock(ino, queue.PR, 2), r.lock(ino, queue.PR, 3)
		toEX := func(c *lockd.Call, l *lockd.Lock) error {
			return r.h.Convert(c, l, lockd.Request{Mode: queue.EX, Wait: time.Minute})
		}
		older, younger := r.callAsync(2, a, toEX), r.callAsync(3, b, toEX)
		faketime.Sleep(9 * time.Second)
		younger.mustWait().mustEnd(lockd.ErrDeadlock)
		r.h.Release(b)
		older.mustEnd(nil)
	})
}

// TestCrowdWithThreadsEndsAfterOneDeadlockWait tests a deadlock among many multithreaded processes
// of one user. They all convert a shared lock to EX. Once Config.DeadlockWait has passed, all but
// the oldest conversion must fail without further delay.
//
// Until then, another thread could still release a lock, so the host may deny that a cycle is a
// deadlock. It must do so only a few times, because each denial makes every host search for other
// cycles.
func TestCrowdWithThreadsEndsAfterOneDeadlockWait(t *testing.T) {
	const readers, user = 200, 7
	bubble(t, func(r *rig) {
		ino, locks := r.make("/a"), make([]lockd.Lock, readers)
		for i := range uint32(readers) {
			r.must(r.h.Lock(&lockd.Call{PID: i + 1, UID: user}, &locks[i], lockd.Request{Ino: ino, Mode: queue.PR}))
			r.procs.set(func(p *processes) { p.busy[i+1] = true })
		}
		var waits []*pendingCall
		for i := range uint32(readers) {
			waits = append(waits, r.converting(&locks[i], i+1, queue.EX, 0))
			faketime.Sleep(10 * time.Millisecond)
		}
		faketime.Sleep(7 * time.Second)
		denials := 0
		for _, x := range r.h.View().Suspicions() {
			denials += len(x.Replies)
		}
		if n := r.h.Status().Deadlocks; n > 0 || denials == 0 || denials > 32 {
			t.Errorf("%d victims and %d denials before DeadlockWait, want only a few denials", n, denials)
		}
		faketime.Sleep(6 * time.Second)
		if n := r.h.Status().Deadlocks; n != readers-1 {
			t.Errorf("%d victims after DeadlockWait, want %d", n, readers-1)
		}
		for _, w := range waits[1:] {
			r.h.Release(w.mustEnd(lockd.ErrDeadlock).l)
		}
		waits[0].mustEnd(nil)
	})
}

func TestProcessWithThreadsHidesNoDeadlockOfOthers(t *testing.T) {
	bubbleWith(t, lockd.Config{DeadlockWait: -1}, func(r *rig) {
		ino := r.make("/a")
		locks := []*lockd.Lock{r.lock(ino, queue.PR, 1), r.lock(ino, queue.PR, 2), r.lock(ino, queue.PR, 3)}
		r.procs.set(func(p *processes) { p.busy[1] = true })
		first := r.converting(locks[0], 1, queue.EX, 0).mustWait()
		second := r.converting(locks[1], 2, queue.EX, 0).mustWait()
		faketime.Sleep(time.Second) // until their cycle is denied
		r.h.Release(r.converting(locks[2], 3, queue.EX, 0).mustEnd(lockd.ErrDeadlock).l)
		close(first.mustWait().cancel)
		r.h.Release(first.mustEnd(lockd.ErrInterrupted).l)
		second.mustEnd(nil)
	})
}
