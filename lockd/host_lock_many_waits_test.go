package lockd_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestProcessWithManyWaitsDoesNotBlockItself checks that a process can lock both a directory and a
// file in it, in either order, even when it already has more than fewWaits waiting requests.
func TestProcessWithManyWaitsDoesNotBlockItself(t *testing.T) {
	for _, isDirFirst := range []bool{true, false} {
		bubble(t, func(r *rig) {
			const p, stranger = 10, 20
			busy := r.make("/busy")
			r.lock(busy, queue.EX, stranger)
			for range 100 {
				r.must(r.h.LockAsync(call(p), new(lockd.Lock), lockd.Request{Ino: busy, Mode: queue.PR, Opens: true}))
			}
			dir := r.make("/db/")
			inos := []uint64{dir, r.make("/db/x")}
			if !isDirFirst {
				inos[0], inos[1] = inos[1], inos[0]
			}
			blocker := r.lock(dir, queue.EX, stranger)
			first := r.request(p, lockd.Request{Ino: inos[0], Mode: queue.EX}).mustWait()
			second := r.request(p, lockd.Request{Ino: inos[1], Mode: queue.EX}).mustWait()
			r.h.Release(blocker)
			first.mustEnd(nil)
			second.mustEnd(nil)
		})
	}
}

// TestWaitsBelowDirectoryNeedLittleMemory has one process make many requests below a directory.
// They must not each store a list of all the others, because that would take quadratic memory.
func TestWaitsBelowDirectoryNeedLittleMemory(t *testing.T) {
	bubble(t, func(r *rig) {
		dir := r.make("/db/")
		var files []uint64
		for i := range 100 {
			files = append(files, r.make(fmt.Sprint("/db/", i)))
		}
		r.lock(dir, queue.EX, 20)
		request := func() {
			r.must(r.h.LockAsync(call(10), new(lockd.Lock), lockd.Request{Ino: files[0], Mode: queue.PR}))
			files = files[1:]
		}
		testing.AllocsPerRun(20, request)
		early := testing.AllocsPerRun(9, request)
		testing.AllocsPerRun(50, request)
		if late := testing.AllocsPerRun(9, request); late > early+2 {
			t.Errorf("a request makes %v allocations behind 20 others of its process, and %v behind 80", early, late)
		}
	})
}

// A wait's report must name its process even if the requesting thread has exited. Otherwise
// deadlock detection would treat the wait as unrelated to that process's locks.
func TestWaitOfAnEndedThreadIsReportedWithItsProcess(t *testing.T) {
	bubble(t, func(r *rig) {
		const p, thread = 10, 11
		hosts, _ := r.hosts(2)
		ino := r.make("/a")
		r.lock(ino, queue.EX, 20)
		r.procs.set(func(procs *processes) { procs.of[thread] = p })
		r.must(r.h.LockAsync(call(thread), new(lockd.Lock), lockd.Request{Ino: ino, Mode: queue.EX}))
		r.procs.set(func(procs *processes) { procs.gone[thread] = true })
		faketime.Sleep(time.Second) // until everything is reported
		if locks := hosts[1].Locks(ino); len(locks) != 2 || locks[1].Tgid != p {
			t.Errorf("the other host lists %+v, want a wait of process %d", locks, p)
		}
	})
}

// One process waits for a directory and for hundreds of files in it. That is more requests than the
// host compares with each other (see maxOwnWaits), but all of them must still be granted.
func TestHundredsOfWaitsBelowAnAwaitedDirectoryAreAllGranted(t *testing.T) {
	for _, dirPlace := range []int{0, 200, 400} {
		bubble(t, func(r *rig) {
			dir, locks := r.make("/db/"), make([]lockd.Lock, 401)
			blocker := r.lock(dir, queue.EX, 20)
			for i := range locks {
				req := lockd.Request{Ino: dir, Mode: queue.EX, Opens: true}
				if i != dirPlace {
					req.Ino = r.make(fmt.Sprint("/db/", i))
				}
				r.must(r.h.LockAsync(call(10), &locks[i], req))
			}
			r.h.Release(blocker)
			faketime.Sleep(time.Second)
			for i := range locks {
				if locks[i].Mode() != queue.EX {
					t.Fatalf("with the directory at place %d, request %d still waits", dirPlace, i)
				}
			}
		})
	}
}
