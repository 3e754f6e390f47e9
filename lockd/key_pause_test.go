package lockd_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// keyOfTask returns a request as the packages make it.
func (m *many) keyOfTask(task uint32, path string, wait time.Duration) lockd.Request {
	return lockd.Request{Ino: m.make(path), Mode: queue.EX, Flags: queue.NoDlckWt, HasAliasTask: true, Task: task, Wait: wait}
}

// watchedKey is like keyOfTask, but asks for deadlock detection.
func (m *many) watchedKey(task uint32, path string, mode queue.Mode) lockd.Request {
	return lockd.Request{Ino: m.make(path), Mode: mode, HasAliasTask: true, Task: task}
}

func TestOnlyATaskThatHoldsAKeyIsNotPaused(t *testing.T) {
	const lessThanAPause = 100 * time.Millisecond
	for _, otherKeys := range []int{0, 200} { // many locks are indexed instead of listed
		for host := range 2 {
			hosts(t, 2, func(m *many) {
				for i := range otherKeys {
					m.requestFrom(0, 1, m.keyOfTask(9, fmt.Sprint("/d/other", i), 0)).mustEnd(nil)
				}
				m.requestFrom(0, 1, m.keyOfTask(7, "/d/outer", 0)).mustEnd(nil)
				m.requestFrom(0, 1, m.keyOfTask(8, "/elsewhere", 0)).mustEnd(nil)
				dir := m.lineUp(host, 2, m.make("/d/"), queue.EX)

				m.requestFrom(0, 1, m.keyOfTask(8, "/d/independent", lessThanAPause)).mustEnd(lockd.ErrTimeout)
				for i := range 20 {
					m.requestFrom(0, 1, m.keyOfTask(7, fmt.Sprint("/d/inner", i), lessThanAPause)).mustEnd(nil)
					faketime.Sleep(lessThanAPause)
				}
				m.requestFrom(0, 1, m.keyOfTask(8, "/d/awaited", 0)).mustEnd(nil)
				dir.mustWait()
			})
		}
	}
}

func TestTasksDoNotStarveTheirDirectory(t *testing.T) {
	for _, tasks := range [][]uint32{{1, 2, 3, 4}, {1, 1, 1, 1}} {
		for host := range 2 {
			hosts(t, 2, func(m *many) {
				var server sync.WaitGroup
				defer server.Wait()
				ctx := m.ctx(time.Minute)
				for i, task := range tasks {
					key := m.keyOfTask(task, fmt.Sprint("/d/", i), 0)
					server.Go(func() {
						for ctx.Err() == nil {
							var l lockd.Lock
							if err := m.h.Lock(call(1), &l, key); err != nil {
								t.Error(err)
							}
							time.Sleep(time.Second)
							m.h.Release(&l)
						}
					})
					faketime.Sleep(230 * time.Millisecond)
				}
				dir := m.requestFrom(host, 2, lockd.Request{Ino: m.make("/d/"), Mode: queue.EX, Wait: 20 * time.Second})
				m.hosts[host].Release(dir.mustEnd(nil).l)
			})
		}
	}
}

func TestWritersInsideSharedKeysDoNotStarveABackup(t *testing.T) {
	for _, backupProcess := range []uint32{1, 2} {
		for host := range 2 {
			hosts(t, 2, func(m *many) {
				var server sync.WaitGroup
				defer server.Wait()
				for i := range uint32(200) {
					outer := m.keyOfTask(i+1, fmt.Sprint("/d/customer", i%10), 0)
					outer.Mode = queue.PR
					inner := m.keyOfTask(i+1, fmt.Sprint("/d/order", i%10), 0)
					server.Go(func() {
						time.Sleep(time.Duration(i) * 20 * time.Millisecond)
						for _, key := range []lockd.Request{outer, inner} {
							l := new(lockd.Lock)
							if err := m.h.Lock(call(1), l, key); err != nil {
								m.Errorf("task %d: %v", key.Task, err)
							}
							defer m.h.Release(l)
						}
						time.Sleep(100 * time.Millisecond)
					})
				}
				faketime.Sleep(time.Second)
				backup := lockd.Request{Ino: m.make("/d/"), Mode: queue.PR, HasAliasTask: true, Task: 1000, Wait: time.Second}
				m.hosts[host].Release(m.requestFrom(host, backupProcess, backup).mustEnd(nil).l)
			})
		}
	}
}

// serveKeys has a new task of process 1 take a key every 100 ms, and hold it for 1.5 s. It returns
// when the first keys have been released. The returned function waits for the server to finish.
func (m *many) serveKeys(flags queue.Flags, wait time.Duration) (awaitEnd func()) {
	var server sync.WaitGroup
	for i := range uint32(80) {
		key := m.keyOfTask(i+1, fmt.Sprint("/d/", i), wait)
		key.Flags = flags
		server.Go(func() {
			time.Sleep(time.Duration(i) * 100 * time.Millisecond)
			var l lockd.Lock
			if err := m.h.Lock(call(1), &l, key); err != nil {
				m.Errorf("key %d: %v", i, err)
			}
			time.Sleep(1500 * time.Millisecond)
			m.h.Release(&l)
		})
	}
	faketime.Sleep(2 * time.Second)
	return server.Wait
}

func TestShortKeysDrainInOnePause(t *testing.T) {
	for _, flags := range []queue.Flags{queue.NoDlckWt, 0} {
		for _, wait := range []time.Duration{0, 3 * time.Second} {
			for host := range 2 {
				hosts(t, 2, func(m *many) {
					awaitEnd := m.serveKeys(flags, wait)
					defer awaitEnd()
					dir := m.requestFrom(host, 2, lockd.Request{Ino: m.make("/d/"), Mode: queue.EX, Wait: 2500 * time.Millisecond})
					m.hosts[host].Release(dir.mustEnd(nil).l)
				})
			}
		}
	}
}

func TestKeyOfAHoldersHelperGetsTheEarlyBreaks(t *testing.T) {
	hosts(t, 2, func(m *many) {
		m.requestFrom(0, 1, m.keyOfTask(1, "/d/outer", 0)).mustEnd(nil)
		m.lineUp(1, 2, m.make("/d/"), queue.EX)
		patient, impatient := m.keyOfTask(2, "/d/a", 0), m.keyOfTask(3, "/d/b", time.Second)

		start := time.Now()
		mustBeGrantedBy := func(r lockd.Request, deadline time.Duration) {
			if err := m.h.Lock(call(1), new(lockd.Lock), r); err != nil || time.Since(start) > deadline {
				m.Errorf("task %d got %v after %v, want its key within %v", r.Task, err, time.Since(start), deadline)
			}
		}
		mustBeGrantedBy(patient, 500*time.Millisecond)
		faketime.Sleep(400 * time.Millisecond) // into the second pause
		mustBeGrantedBy(impatient, 1500*time.Millisecond)
	})
}

// A paused key waits for the directory's request, which waits for the key's process.
func TestPausedKeyIsNotADeadlock(t *testing.T) {
	for host := range 2 {
		hosts(t, 2, func(m *many) {
			m.requestFrom(0, 1, m.watchedKey(1, "/d/outer", queue.EX)).mustEnd(nil)
			dir := m.lineUp(host, 2, m.make("/d/"), queue.EX)
			for range 30 { // until the pauses are longer than Config.DeadlockWait
				m.h.Release(m.requestFrom(0, 1, m.watchedKey(2, "/d/other", queue.EX)).mustEnd(nil).l)
				faketime.Sleep(time.Second)
			}
			dir.mustWait()
		})
	}
}
