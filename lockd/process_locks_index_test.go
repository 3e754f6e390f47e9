package lockd_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// lockFiles creates the given number of files in /db, and locks them on behalf of the given task in
// process 1.
func (r *rig) lockFiles(task uint32, count int) (locks []*lockd.Lock) {
	for i := range count {
		ino := r.make(fmt.Sprint("/db/", task, ".", i))
		l := &lockd.Lock{File: process.File{Ino: ino}}
		r.must(r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX, Task: task}))
		locks = append(locks, l)
	}
	return locks
}

func (r *rig) releaseAll(locks []*lockd.Lock) {
	for _, l := range locks {
		r.h.Release(l)
	}
}

func TestRequestForADirectoryDoesNotListItsOwnLocks(t *testing.T) {
	for _, age := range []time.Duration{0, time.Second} { // before and after they are reported
		procs := &countingProcesses{processes: newProcesses()}
		bubbleWith(t, lockd.Config{Processes: procs}, func(r *rig) {
			dir, held := r.make("/db/"), r.lockFiles(0, 200)
			r.h.Release(r.lock(dir, queue.EX, 1))
			held = append(held, r.lockFiles(1, 200)...) // the process index already exists
			stranger := r.lock(r.make("/db/other"), queue.EX, 2)
			faketime.Sleep(age)
			request := r.request(1, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
			r.releaseAll(held[1:])
			request.mustWait()
			r.h.Release(stranger)
			request.mustEnd(nil)
			if n := procs.count.Load(); n > 10 {
				t.Errorf("the host checked %d descriptors, want at most 10", n)
			}
			withLock := r.h.Memory().Total()
			if r.h.Release(held[0]); withLock == 0 || r.h.Memory().Total() != 0 {
				t.Errorf("%d bytes are charged with the last lock and %d without it, want some and none", withLock, r.h.Memory().Total())
			}
		})
	}
}

func TestTasksExcludeEachOtherThroughADirectory(t *testing.T) {
	for _, count := range []int{1, 100} { // without and with a process index
		bubble(t, func(r *rig) {
			try := func(task uint32, path string, want error) {
				t.Helper()
				r.request(1, lockd.Request{Ino: r.make(path), Mode: queue.EX, Flags: queue.NoQueue, Task: task}).mustEnd(want)
			}
			r.lockFiles(0, count)
			r.lockFiles(1, count)
			ofOtherTask := r.lockFiles(2, count)
			try(1, "/db/", lockd.ErrBusy)
			r.releaseAll(ofOtherTask)
			try(1, "/db/", nil)
			try(2, "/db/new", lockd.ErrBusy) // although the process has intents on /db
			try(1, "/db/new", nil)
		})
	}
}

func TestConvertedKeyExcludesAnotherTasksRequestForTheDirectory(t *testing.T) {
	hosts(t, 1, func(m *many) {
		key := m.request(1, lockd.Request{Ino: m.make("/db/key"), Mode: queue.PR, Task: 1}).mustEnd(nil).l
		stranger := m.lock(m.make("/db/other"), queue.EX, 2)
		backup := m.request(1, lockd.Request{Ino: m.make("/db/"), Mode: queue.PR, Task: 2}).mustWait()
		m.convertFrom(0, 1, key, queue.EX).mustEnd(nil)
		m.h.Release(stranger)
		m.stands(backup)
		m.h.Release(key)
		backup.mustEnd(nil)
	})
}

func TestAdoptedDirectoryExcludesOtherTasks(t *testing.T) {
	bubble(t, func(r *rig) {
		dir, key := r.make("/db/"), r.make("/db/key")
		r.h.Release(r.request(1, persistent(dir)).mustEnd(nil).l)
		synctest.Wait()
		r.must(r.h.Adopt(call(1), new(lockd.Lock), lockd.Adoption{Request: lockd.Request{Ino: dir, Mode: queue.EX, Task: 1}}))
		r.request(1, lockd.Request{Ino: key, Mode: queue.EX, Flags: queue.NoQueue, Task: 2}).mustEnd(lockd.ErrBusy)
		r.request(1, lockd.Request{Ino: key, Mode: queue.EX, Flags: queue.NoQueue, Task: 1}).mustEnd(nil)
	})
}
