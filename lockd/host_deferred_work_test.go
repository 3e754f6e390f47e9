package lockd_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// noticeCounter is a Listener that counts the notices of one kind.
type noticeCounter struct {
	kind  notice.Kind
	count atomic.Int64
}

func (c *noticeCounter) Notice(n notice.Notice) {
	if n.Kind == c.kind {
		c.count.Add(1)
	}
}

// TestCrowdIsServedInBatchesWithoutTicks checks that all grants and blocking notices are delivered
// even if they do not fit in one batch. No time passes in the test, so the later batches cannot
// depend on the ticker.
func TestCrowdIsServedInBatchesWithoutTicks(t *testing.T) {
	const crowd = 1500
	for _, kind := range []notice.Kind{notice.Granted, notice.Blocking} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			bubble(t, func(r *rig) {
				ino, listener := r.make("/x"), &noticeCounter{kind: kind}
				blocker := r.lock(ino, queue.EX, 1)
				for range crowd {
					r.must(r.h.LockAsync(call(2), &lockd.Lock{Listener: listener}, lockd.Request{Ino: ino, Mode: queue.PR, Opens: true}))
				}
				r.h.Release(blocker)
				synctest.Wait()
				r.must(r.h.LockAsync(call(3), new(lockd.Lock), lockd.Request{Ino: ino, Mode: queue.EX}))
				synctest.Wait()
				if n := listener.count.Load(); n != crowd {
					t.Errorf("%d notices, want %d", n, crowd)
				}
			})
		})
	}
}
