package lockd_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// keyOfTask returns a request as the packages make it.
func (m *many) keyOfTask(task uint32, path string, wait time.Duration) lockd.Request {
	return lockd.Request{Ino: m.make(path), Mode: queue.EX, Flags: queue.NoDlckWt, HasAliasTask: true, Task: task, Wait: wait}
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
					time.Sleep(lessThanAPause)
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
					time.Sleep(230 * time.Millisecond)
				}
				dir := m.requestFrom(host, 2, lockd.Request{Ino: m.make("/d/"), Mode: queue.EX, Wait: 20 * time.Second})
				m.hosts[host].Release(dir.mustEnd(nil).l)
			})
		}
	}
}
