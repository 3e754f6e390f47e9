package lockd_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

func TestValueIsAnnouncedToHoldersAndTheFirstWaiters(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lock(ino, queue.EX, 1)
		notices := make([]recorder, 200)
		for i := range notices {
			mode := []queue.Mode{queue.NL, queue.EX}[i/100]
			r.must(r.h.LockAsync(call(uint32(2+i)), &lockd.Lock{Listener: &notices[i]}, lockd.Request{Ino: ino, Mode: mode}))
		}
		_, err := r.h.Execute(nil, appendTo(ino, "x"))
		r.must(err)
		for i := range notices {
			got := slices.ContainsFunc(notices[i].take(), func(n lockd.Notice) bool { return n.Kind == lockd.NoticeValue })
			if want := i < 100+64; got != want {
				t.Errorf("descriptor %d has a notice of the value: %v, want %v", i, got, want)
			}
		}
	})
}

// gatedListener is a recorder that takes no notice of a value until its gate is closed.
type gatedListener struct {
	recorder
	gate chan struct{}
}

func (l *gatedListener) Notice(n lockd.Notice) {
	if n.Kind == lockd.NoticeValue {
		<-l.gate
	}
	l.recorder.Notice(n)
}

func TestCrowdThatLagsIsToldOfTheNewestValue(t *testing.T) {
	bubble(t, func(r *rig) {
		ino, gate := r.make("/a"), make(chan struct{})
		listeners := make([]gatedListener, 100)
		for i := range listeners {
			listeners[i].gate = gate
			r.must(r.h.Lock(call(uint32(2+i)), &lockd.Lock{Listener: &listeners[i]}, lockd.Request{Ino: ino, Mode: queue.NL}))
		}
		var last lockd.Result
		for range 10 {
			var err error
			last, err = r.h.Execute(nil, appendTo(ino, "x"))
			r.must(err)
			synctest.Wait()
		}
		close(gate)
		synctest.Wait()
		for i := range listeners {
			if got := listeners[i].take(); len(got) != 2 || got[1].Generation != last.Generation {
				t.Fatalf("descriptor %d has the notices %v, want the first value and generation %d", i, got, last.Generation)
			}
		}
	})
}

// The cluster has too many locks for a look at all of them, and the directory has few.
func TestWaitForDirectoryNamesHolderAmongManyOthers(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		for i := range 1100 {
			r.lock(r.make(fmt.Sprint("/others/", i)), queue.EX, 1)
		}
		r.lock(r.make("/d/sub/read"), queue.PR, 2)
		r.lock(r.make("/d/sub/written"), queue.EX, 3)
		dir := r.make("/d/")
		r.must(hosts[1].LockAsync(call(4), new(lockd.Lock), lockd.Request{Ino: dir, Mode: queue.PR}))
		time.Sleep(5 * time.Second) // until all is reported
		for i, h := range hosts {
			lister := h.NewLister()
			if blockedBy, _ := lister.Blockers(&lister.Locks(dir)[0]); len(blockedBy) != 1 || blockedBy[0].PID != 3 {
				t.Errorf("host %d: blocked by %v, want process 3", i+1, blockedBy)
			}
		}
	})
}
