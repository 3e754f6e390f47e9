package invalidation

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

const cacheTime = 10 * time.Second

// overflowedQueue returns a full queue that has dropped the invalidations for log entries 2 and 3.
// It calls CacheTime first, because a queue ignores dropped invalidations if the kernel has nothing
// cached.
func overflowedQueue(t *testing.T) *Queue {
	q := New(func(*Invalidation) {})
	t.Cleanup(q.Close)
	q.CacheTime(cacheTime)
	for i := range MaxLen {
		q.Entry(1, 1, strconv.Itoa(i), 0)
	}
	q.Entry(2, 1, "dropped", 0)
	q.Inode(3, 7, -1, 0)
	q.Inode(4, 8, 0, 0)
	if q.Len() != MaxLen+1 {
		t.Errorf("Len = %d, want MaxLen plus the invalidation of pages", q.Len())
	}
	return q
}

func TestWaitForDroppedNameLastsUntilItHasExpired(t *testing.T) {
	for name, next := range map[string]func(*Queue) *Queue{
		"same queue": func(q *Queue) *Queue { return q },
		"after a hand-over": func(old *Queue) *Queue {
			q := New(func(*Invalidation) {})
			q.Add(old.Pending())
			return q
		},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				began := time.Now()
				q := next(overflowedQueue(t))
				defer q.Close()
				q.Start()
				if !q.Wait(1, nil, time.Second) || time.Since(began) != 0 {
					t.Error("Wait for an index before the dropped ones did not return immediately")
				}
				synctest.Wait()
				if q.IsWritten(2) || q.CacheTime(cacheTime) != 0 {
					t.Error("the drained queue has forgotten the dropped invalidation")
				}
				q.Wait(2, nil, time.Second)
				if waited := time.Since(began); waited != cacheTime+replyMargin {
					t.Errorf("the wait took %v, and the kernel keeps the name for %v", waited, cacheTime)
				}
				synctest.Wait()
				if !q.IsWritten(4) || q.CacheTime(cacheTime) != cacheTime {
					t.Error("the queue is still behind after the cache has expired")
				}
			})
		})
	}
}

func TestWaitForBlockedWriteLastsUntilTheCacheHasExpired(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		q := New(func(*Invalidation) { <-gate })
		q.Start()
		defer q.Close()
		q.CacheTime(cacheTime)
		q.Entry(1, 1, "a", 0)
		// The second Wait only lasts for its timeout, because the cache has expired by then.
		for _, want := range []time.Duration{cacheTime + replyMargin, time.Second} {
			began := time.Now()
			if q.Wait(1, nil, time.Second); time.Since(began) != want {
				t.Errorf("the wait took %v, want %v", time.Since(began), want)
			}
			if q.CacheTime(cacheTime) != 0 {
				t.Error("CacheTime allows caching while the queue is behind")
			}
		}
		close(gate)
		synctest.Wait()
		if q.CacheTime(cacheTime) != cacheTime {
			t.Error("CacheTime still forbids caching after the queue has caught up")
		}
	})
}
