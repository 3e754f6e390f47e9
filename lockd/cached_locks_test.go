package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// A cached lock must be released soon after its last use. Otherwise a later failure of the caching
// host would make other hosts' try-locks fail. The goroutine that expires cached locks (runTicker)
// wakes less often while a process holds a lock for a long time, so the process's release must wake
// it.
func TestCachedLockIsReleasedSoonAfterLastUse(t *testing.T) {
	for _, c := range []struct {
		mode             queue.Mode
		uses             int
		held, kept, gone time.Duration
	}{
		{queue.EX, 1, 0, 900 * time.Millisecond, 1300 * time.Millisecond},
		{queue.EX, 1, 20100 * time.Millisecond, 900 * time.Millisecond, 1300 * time.Millisecond},
		{queue.EX, 1, 21900 * time.Millisecond, 900 * time.Millisecond, 1300 * time.Millisecond},
		{queue.EX, 3, 0, 2900 * time.Millisecond, 5100 * time.Millisecond},
		{queue.PR, 3, 0, 9900 * time.Millisecond, 12100 * time.Millisecond},
	} {
		bubble(t, func(r *rig) {
			ino := r.make("/job")
			hosts, _ := r.hosts(2)
			for range c.uses {
				l := r.lock(ino, c.mode, 1)
				time.Sleep(c.held)
				r.h.Release(l)
			}
			time.Sleep(c.kept)
			if r.h.View().HostLock(ino, r.h.Session()) == queue.None {
				r.Errorf("%+v: the lock is released too early", c)
			}
			time.Sleep(c.gone - c.kept)
			r.m.SetPartitioned(true)
			defer r.m.SetPartitioned(false)
			try := lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}
			if err := hosts[1].Lock(call(2), new(lockd.Lock), try); err != nil {
				r.Errorf("%+v: try-lock on another host = %v, want success", c, err)
			}
		})
	}
}

// A host must not keep a strong mode cached just because it still holds, or keeps taking, weaker
// locks. Otherwise a single write lock below a directory would leave a write intent cached on that
// directory. If the host then failed, the intent would block other hosts.
func TestWeakerLockDoesNotKeepStrongerMode(t *testing.T) {
	bubble(t, func(r *rig) {
		read, written := r.make("/d/read"), r.make("/d/written")
		hosts, _ := r.hosts(2)
		r.lock(written, queue.NL, 1)
		r.h.Release(r.lock(written, queue.EX, 1))
		for range 13 {
			r.h.Release(r.lock(read, queue.PR, 1))
			time.Sleep(100 * time.Millisecond)
		}
		if mode := r.h.View().HostLock(read, r.h.Session()); mode != queue.PR {
			r.Errorf("host lock on the frequently read file = %v, want PR", mode)
		}
		r.m.SetPartitioned(true)
		defer r.m.SetPartitioned(false)
		for _, ino := range []uint64{r.h.View().Node(read).Parent, written} {
			try := lockd.Request{Ino: ino, Mode: queue.PR, Flags: queue.NoQueue}
			if err := hosts[1].Lock(call(2), new(lockd.Lock), try); err != nil {
				r.Errorf("try-lock of %s on another host = %v, want success", r.h.View().Path(ino), err)
			}
		}
	})
}
