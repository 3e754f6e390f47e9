package lockd_test

import (
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestEachStreamOfACycleGetsOneDeadlockNotice(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		a, b := r.make("/d/a"), r.make("/d/b")
		wanted := make(map[*notice.Subscription][]string)
		for _, h := range []*lockd.Host{r.h, host2} {
			wanted[h.Subscribe(notice.Filter{Ino: a})] = []string{"party /d/a"}
			wanted[h.Subscribe(notice.Filter{Ino: b})] = []string{"victim /d/b"}
			wanted[h.Subscribe(notice.Filter{Ino: r.make("/d/")})] = []string{"victim /d/b"}
			wanted[h.Subscribe(notice.Filter{})] = []string{"victim /d/b"}
			wanted[h.Subscribe(notice.Filter{Ino: r.make("/d/c")})] = nil
		}

		first := r.lock(a, queue.EX, 1)
		r.lock(b, queue.EX, 2)
		survivor := r.request(2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Second)
		victim := r.request(1, lockd.Request{Ino: b, Mode: queue.EX})
		faketime.Sleep(5 * time.Second)
		victim.mustEnd(lockd.ErrDeadlock)
		r.h.Release(first)
		survivor.mustEnd(nil)

		for stream, want := range wanted {
			var got []string
			for n, ok := stream.Next(); ok; n, ok = stream.Next() {
				if n.Kind == notice.Deadlock {
					got = append(got, n.Reason+" "+n.Path)
				}
			}
			stream.Close()
			if !slices.Equal(got, want) {
				r.Errorf("deadlock notices = %q, want %q", got, want)
			}
		}
	})
}
