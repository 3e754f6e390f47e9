package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// A host fails after its last use of a lock. A try on another host is granted all the same. A host
// that has held the lock for long ticks rarely, so the release must wake its ticker.
func TestIdleLockDoesNotOutliveItsUse(t *testing.T) {
	for _, c := range []struct {
		uses             int
		held, kept, gone time.Duration
	}{
		{1, 0, 900 * time.Millisecond, 1300 * time.Millisecond},
		{1, 20100 * time.Millisecond, 900 * time.Millisecond, 1300 * time.Millisecond},
		{1, 21900 * time.Millisecond, 900 * time.Millisecond, 1300 * time.Millisecond},
		{3, 0, 9900 * time.Millisecond, 12100 * time.Millisecond},
	} {
		bubble(t, func(r *rig) {
			ino := r.make("/job")
			hosts, _ := r.hosts(2)
			for range c.uses {
				l := r.lock(ino, queue.EX, 1)
				time.Sleep(c.held)
				r.h.Release(l)
			}
			time.Sleep(c.kept)
			if r.h.View().HostLock(ino, r.h.Session()) == queue.None {
				r.Errorf("%+v: the lock is released too early", c)
			}
			time.Sleep(c.gone - c.kept)
			r.m.SetCut(true)
			defer r.m.SetCut(false)
			try := lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}
			if err := hosts[1].Lock(call(2), new(lockd.Lock), try); err != nil {
				r.Errorf("%+v: %v", c, err)
			}
		})
	}
}
