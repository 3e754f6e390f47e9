package lockd_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestOtherNamespaceWaitTimesOut checks that a request fails with ErrDeadlock after
// Config.OtherNamespaceWait if both the requester and the holder are outside the daemon's PID
// namespace.
func TestOtherNamespaceWaitTimesOut(t *testing.T) {
	bubbleWith(t, lockd.Config{OtherNamespaceWait: 10 * time.Second}, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 0)
		start := time.Now()
		r.request(0, lockd.Request{Ino: ino, Mode: queue.PW}).mustWait().mustEnd(lockd.ErrDeadlock)
		if d := time.Since(start); d < 10*time.Second || d > 11*time.Second {
			t.Errorf("the request failed after %v, want 10s to 11s", d)
		}
		r.mode(l, queue.EX)
		r.h.Release(l)
		r.mustBeEmpty()
	})
}

// TestOtherNamespaceDeadlockHasOneVictim checks that when two processes in other PID namespaces
// wait for each other, only one of the requests fails.
func TestOtherNamespaceDeadlockHasOneVictim(t *testing.T) {
	bubbleWith(t, lockd.Config{OtherNamespaceWait: 10 * time.Second}, func(r *rig) {
		a, b := r.make("/a"), r.make("/b")
		first, second := r.lock(a, queue.EX, 0), r.lock(b, queue.EX, 0)
		x := r.request(0, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Second)
		y := r.request(0, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		x.mustEnd(lockd.ErrDeadlock)
		y.mustWait()
		r.h.Release(first) // x's process exits
		y.mustEnd(nil)
		r.h.Release(y.l)
		r.h.Release(second)
		r.mustBeEmpty()
	})
}

// TestOtherNamespaceWaitsWithoutDeadlockContinue checks the cases in which
// Config.OtherNamespaceWait must not fail a request: the option is unset, the holder or the
// requester is in the daemon's PID namespace, or the queue keeps moving.
func TestOtherNamespaceWaitsWithoutDeadlockContinue(t *testing.T) {
	const wait = 10 * time.Second
	for _, test := range []struct {
		name           string
		holder, waiter uint32
		set            time.Duration
	}{
		{"by default", 0, 0, 0},
		{"for a process that is seen", 1, 0, wait},
		{"of a process that is seen", 0, 1, wait},
	} {
		t.Run(test.name, func(t *testing.T) {
			bubbleWith(t, lockd.Config{OtherNamespaceWait: test.set}, func(r *rig) {
				ino := r.make("/a")
				l := r.lock(ino, queue.EX, test.holder)
				w := r.request(test.waiter, lockd.Request{Ino: ino, Mode: queue.EX})
				faketime.Sleep(10 * wait)
				w.mustWait()
				r.h.Release(l)
				w.mustEnd(nil)
			})
		})
	}
	t.Run("in a queue that moves", func(t *testing.T) {
		bubbleWith(t, lockd.Config{OtherNamespaceWait: wait}, func(r *rig) {
			ino := r.make("/a")
			l := r.lock(ino, queue.EX, 0)
			var queued []*pendingCall
			for range 5 {
				queued = append(queued, r.request(0, lockd.Request{Ino: ino, Mode: queue.EX}))
			}
			for _, w := range queued {
				faketime.Sleep(wait * 3 / 4)
				r.h.Release(l)
				l = w.mustEnd(nil).l
			}
			r.h.Release(l)
			r.mustBeEmpty()
		})
	})
}

// TestOtherNamespaceDeadlockAcrossHosts checks that a deadlock between processes in other PID
// namespaces is broken even if they are on different hosts.
func TestOtherNamespaceDeadlockAcrossHosts(t *testing.T) {
	bubbleWith(t, lockd.Config{OtherNamespaceWait: 10 * time.Second}, func(r *rig) {
		a, b := r.make("/a"), r.make("/b")
		other, _ := r.start(lockd.Config{Name: "host2"})
		first := r.lock(a, queue.EX, 0)
		second := new(lockd.Lock)
		if err := other.Lock(call(0), second, lockd.Request{Ino: b, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		y := r.callAsync(0, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error {
			return other.Lock(c, l, lockd.Request{Ino: a, Mode: queue.EX})
		})
		faketime.Sleep(time.Second) // until the locks are reported
		r.request(0, lockd.Request{Ino: b, Mode: queue.EX}).mustWait().mustEnd(lockd.ErrDeadlock)
		r.h.Release(first)
		y.mustEnd(nil)
	})
}

// TestOtherNamespaceProcessesHavePseudoPIDs checks that listings show made-up PIDs for holders and
// blockers in other PID namespaces. The local host and a second host must show the same ones.
func TestOtherNamespaceProcessesHavePseudoPIDs(t *testing.T) {
	bubble(t, func(r *rig) {
		a, b := r.make("/a"), r.make("/b")
		first, second := r.lock(a, queue.PR, 0), r.lock(a, queue.PR, 0)
		r.lock(b, queue.EX, 1)
		w := r.request(0, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		host2, _ := r.start(lockd.Config{Name: "host2"})
		faketime.Sleep(200 * time.Millisecond) // until everything is reported
		for _, h := range []*lockd.Host{r.h, host2} {
			var names []string
			for _, l := range h.Locks(a) {
				names = append(names, notice.ProcessIdentity{Host: l.Host, PID: l.PID, Unseen: l.PseudoPID}.String())
				if l.Wanted != queue.EX {
					continue
				}
				blockedBy, _ := h.NewLister().Blockers(&l)
				for _, p := range blockedBy {
					names = append(names, p.String())
				}
			}
			slices.Sort(names)
			if got := strings.Join(names, " "); got != "host1:0#1 host1:0#1 host1:0#2 host1:0#2 host1:0#3" {
				t.Errorf("%s lists the processes %s, want #1 and #2 as holders and blockers, and #3 as the waiter", h.Name(), got)
			}
			if l := h.Locks(b); len(l) != 1 || l[0].PseudoPID != 0 {
				t.Errorf("%s: listing of a visible process = %+v, want no pseudo-PID", h.Name(), l)
			}
		}
		r.h.Release(first)
		r.h.Release(second)
		w.mustEnd(nil)
	})
}
