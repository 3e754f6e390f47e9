package lockd_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// namedLocks returns the total number of locks that each user's wait reports list. It first sleeps
// long enough for all waits to be reported.
func (r *rig) namedLocks() map[uint32]int {
	faketime.Sleep(time.Second)
	named := make(map[uint32]int)
	for w := range r.h.View().AllReports() {
		named[w.UID] += len(w.HeldLocks) + len(w.HeldByParents)
	}
	return named
}

// TestWaitReportsShareDelayedLockBudget checks that one user cannot exhaust the host's limit on
// locks listed in wait reports. A parent holds many locks, and many threads of its child are
// waiting, so each thread's report lists the parent's locks. Together these reports may use only
// about half of the limit, which leaves capacity for another user's report.
func TestWaitReportsShareDelayedLockBudget(t *testing.T) {
	const parent, holder, child, stranger, strangersParent = 1, 2, 3, 4, 5
	const locks, threads, budget, few = 500, 400, 1 << 17, 16
	bubble(t, func(r *rig) {
		var last uint64
		for i := range locks {
			last = r.make(fmt.Sprint("/f", i))
			r.lock(last, queue.PR, parent)
			r.lock(last, queue.PR, strangersParent)
		}
		busy := r.make("/busy")
		held := r.lock(busy, queue.EX, holder)
		r.procs.set(func(p *processes) {
			p.child[parent], p.child[strangersParent] = child, stranger
			for i := range uint32(threads + 1) {
				p.of[100+i] = child
			}
		})
		wait := func(thread uint32, req lockd.Request) *pendingCall {
			return r.callAsync(thread, &lockd.Lock{}, func(c *lockd.Call, l *lockd.Lock) error {
				c.UID = child
				return r.h.Lock(c, l, req)
			})
		}
		r.namedLocks()
		var crowd []*pendingCall
		for i := range uint32(threads) {
			crowd = append(crowd, wait(100+i, lockd.Request{Ino: busy, Mode: queue.PR}))
		}
		if n := r.namedLocks()[child]; n < budget/3 || n > budget/2+threads*few {
			t.Errorf("the waits of one user name %d locks, want about half of %d", n, budget)
		}
		crowd = append(crowd, r.request(stranger, lockd.Request{Ino: busy, Mode: queue.PR}))
		if n := r.namedLocks()[1000+stranger]; n != locks {
			t.Errorf("the wait of another user names %d locks, want %d", n, locks)
		}

		// The budget is used up, but a wait for a lock of the parent is still a deadlock.
		wait(100+threads, lockd.Request{Ino: last, Mode: queue.EX}).mustEnd(lockd.ErrDeadlock)

		r.h.Release(held)
		for _, c := range crowd {
			r.h.Release(c.mustEnd(nil).l)
		}
		held = r.lock(busy, queue.EX, holder)
		again := wait(100, lockd.Request{Ino: busy, Mode: queue.PR})
		if n := r.namedLocks()[child]; n != locks {
			t.Errorf("after the crowd a wait names %d locks, want %d", n, locks)
		}
		r.h.Release(held)
		again.mustEnd(nil)
	})
}

func TestWaitingReadersAreNotComparedWithEachOther(t *testing.T) {
	const readers = 200
	procs := &countingProcesses{processes: newProcesses()}
	bubbleWith(t, lockd.Config{Processes: procs}, func(r *rig) {
		shared, gate := r.make("/shared"), r.make("/gate")
		r.lock(gate, queue.EX, 1)
		for i := range uint32(readers) {
			r.lock(shared, queue.PR, 10+i)
			r.must(r.h.LockAsync(call(10+i), new(lockd.Lock), lockd.Request{Ino: gate, Mode: queue.EX}))
		}
		before := procs.count.Load()
		faketime.Sleep(time.Second) // until everything is reported
		if n := procs.count.Load() - before; n > readers {
			t.Errorf("checked %d descriptors to report %d waits, want at most one each", n, readers)
		}
	})
}

func TestFullScansAreRateLimitedPerUser(t *testing.T) {
	const locks, allowance, flooder, other = 256, 16384, 1, 2
	bubble(t, func(r *rig) {
		shared, gate := r.make("/shared"), r.make("/gate")
		r.lock(gate, queue.EX, 1)
		for i := range uint32(locks - 1) { // in the rig, all locks are open on the same file
			r.lock(shared, queue.PR, 10+i)
		}
		r.namedLocks()
		heir := uint32(firstDetached)
		wait := func(uid uint32) {
			heir++
			r.procs.set(func(p *processes) { p.heirs[10] = append(p.heirs[10], heir) })
			c := call(heir)
			c.UID = uid
			r.must(r.h.LockAsync(c, new(lockd.Lock), lockd.Request{Ino: gate, Mode: queue.EX}))
		}
		for range 2 * allowance / locks {
			wait(flooder)
		}
		wait(other)
		const perSecond = 1024 / locks
		if named := r.namedLocks(); named[flooder] < allowance/locks || named[flooder] > allowance/locks+perSecond || named[other] != 1 {
			t.Errorf("the users have inherited %d and %d locks, want about %d and 1", named[flooder], named[other], allowance/locks)
		}
		faketime.Sleep(time.Minute)
		if n := r.namedLocks()[flooder]; n != 2*allowance/locks {
			t.Errorf("after a minute %d waits name their lock, want all", n)
		}
	})
}

func TestUsersTakeTurnsWithTheirReports(t *testing.T) {
	const flooder, other = 2, 3
	bubble(t, func(r *rig) {
		gate := r.make("/gate")
		r.lock(gate, queue.EX, 1)
		for _, pid := range append(slices.Repeat([]uint32{flooder}, 200), other) {
			r.must(r.h.LockAsync(call(pid), new(lockd.Lock), lockd.Request{Ino: gate, Mode: queue.EX}))
		}
		faketime.Sleep(time.Second) // until everything is reported
		ids := make(map[uint32]uint64)
		for w := range r.h.View().AllReports() {
			ids[w.Tgid] = w.ID
		}
		if ids[other] != 3 {
			t.Errorf("the other user has report %d, want the one after the lock and the first wait", ids[other])
		}
	})
}

func TestSlowReportsOfOneUserDoNotDelayThoseOfAnother(t *testing.T) {
	const flooder, other, waits = 7, 2, 200
	bubble(t, func(r *rig) {
		gate := r.make("/gate")
		r.lock(gate, queue.EX, 1)
		for i := range uint32(waits) {
			r.must(r.h.LockAsync(&lockd.Call{PID: 10 + i, UID: flooder}, new(lockd.Lock), lockd.Request{Ino: gate, Mode: queue.EX}))
		}
		r.procs.set(func(p *processes) { p.during = func() { time.Sleep(100 * time.Millisecond) } })
		faketime.Sleep(time.Second)
		r.must(r.h.LockAsync(call(other), new(lockd.Lock), lockd.Request{Ino: gate, Mode: queue.EX}))
		faketime.Sleep(time.Second)
		if !slices.ContainsFunc(slices.Collect(r.h.View().Reports(gate)), func(w *state.Report) bool { return w.Tgid == other }) {
			t.Error("the wait of the other user is not reported")
		}
		faketime.Sleep(time.Minute)
		if n := len(slices.Collect(r.h.View().Reports(gate))); n != waits+2 {
			t.Errorf("%d reports in the end, want %d", n, waits+2)
		}
	})
}

// TestUnlistedInheritedLockCausesNoDeadlock checks that a truncated report does not cause a false
// deadlock. Two processes inherit many locks on a file, and then request a lock on the file's
// directory. The first one's report omits some of the inherited locks, because its user has reached
// the size limit for reports.
func TestUnlistedInheritedLockCausesNoDeadlock(t *testing.T) {
	const parent, stranger, first, second, threads, locks = 1, 2, 3, 4, 150, 600
	bubble(t, func(r *rig) {
		dir, file, gate := r.make("/d/"), r.make("/d/a"), r.make("/gate")
		for range locks {
			r.lock(file, queue.PR, parent)
		}
		held := r.lock(r.make("/d/b"), queue.PR, stranger)
		r.lock(gate, queue.EX, stranger)
		r.procs.set(func(p *processes) { p.heirs[parent] = []uint32{first, second} })
		r.namedLocks()
		for range threads { // these use up the budget of the first heir's user
			r.must(r.h.LockAsync(call(first), new(lockd.Lock), lockd.Request{Ino: gate, Mode: queue.PR}))
		}
		r.namedLocks()
		one := r.request(first, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
		two := r.request(second, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
		faketime.Sleep(20 * time.Second) // longer than DeadlockWait
		r.h.Release(held)
		r.h.Release(one.mustEnd(nil).l)
		two.mustEnd(nil)
	})
}
