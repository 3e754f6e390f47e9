package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// A cached lock must be released soon after its last use. If a host fails with a lock cached, other
// hosts' try-locks fail until its session expires.
//
// Some cases hold the lock for a long time first. The timer that expires cached locks slows down in
// the meantime, and the release must speed it up again.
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
				faketime.Sleep(c.held)
				r.h.Release(l)
			}
			faketime.Sleep(c.kept)
			if r.h.View().HostLock(ino, r.h.Session()) == queue.None {
				r.Errorf("%+v: the lock is released too early", c)
			}
			faketime.Sleep(c.gone - c.kept)
			r.m.SetPartitioned(true)
			defer r.m.SetPartitioned(false)
			try := lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}
			if err := hosts[1].Lock(call(2), new(lockd.Lock), try); err != nil {
				r.Errorf("%+v: try-lock on another host = %v, want success", c, err)
			}
		})
	}
}

// Using a weak mode must not keep a stronger mode cached. For example, a host that keeps reading
// files in a directory must still give up the intent that an earlier EX lock left there. Otherwise
// that intent would block readers of the directory if the host failed.
func TestWeakerLockDoesNotKeepStrongerMode(t *testing.T) {
	bubble(t, func(r *rig) {
		read, written := r.make("/d/read"), r.make("/d/written")
		hosts, _ := r.hosts(2)
		r.lock(written, queue.NL, 1)
		r.h.Release(r.lock(written, queue.EX, 1))
		for range 13 {
			r.h.Release(r.lock(read, queue.PR, 1))
			faketime.Sleep(100 * time.Millisecond)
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
