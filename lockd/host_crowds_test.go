package lockd_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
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
			got := slices.ContainsFunc(notices[i].take(), func(n notice.Notice) bool { return n.Kind == notice.Value })
			if want := i < 100+64; got != want {
				t.Errorf("descriptor %d has a notice of the value: %v, want %v", i, got, want)
			}
		}
	})
}

// gatedListener is a recorder that blocks on value notices until gate is closed.
type gatedListener struct {
	recorder
	gate chan struct{}
}

func (l *gatedListener) Notice(n notice.Notice) {
	if n.Kind == notice.Value {
		<-l.gate
	}
	l.recorder.Notice(n)
}

func TestSlowListenersSkipToTheNewestValue(t *testing.T) {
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

// A listing must name the holder that blocks a request for a directory, even if the cluster has so
// many locks elsewhere that they cannot all be scanned.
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
		faketime.Sleep(5 * time.Second) // until everything is reported
		for i, h := range hosts {
			lister := h.NewLister()
			if blockedBy, _ := lister.Blockers(&lister.Locks(dir)[0]); len(blockedBy) != 1 || blockedBy[0].PID != 3 {
				t.Errorf("host %d: blocked by %v, want process 3", i+1, blockedBy)
			}
		}
	})
}

// crowdSize is large enough to trigger every code path that works in batches.
const crowdSize = lockd.CrowdSize + 100

func TestEachLockOfACrowdGetsOneBlockingNotice(t *testing.T) {
	for _, path := range []string{"/d/sub/a", "/d/"} {
		for host := range 2 {
			bubble(t, func(r *rig) {
				hosts, _ := r.hosts(2)
				ino, notices := r.make("/d/sub/a"), make([]recorder, crowdSize)
				for i := range notices {
					mode := []queue.Mode{queue.NL, queue.CR, queue.CW}[min(i, 2)]
					r.must(r.h.Lock(call(1), &lockd.Lock{Listener: &notices[i]}, lockd.Request{Ino: ino, Mode: mode}))
				}
				r.must(hosts[host].LockAsync(call(2), new(lockd.Lock), lockd.Request{Ino: r.make(path), Mode: queue.PR}))
				faketime.Sleep(time.Second) // until the wait is reported too
				for i := range notices {
					if got, want := notices[i].kinds(), []string{"", "", "blocking:PR"}[min(i, 2)]; got != want {
						t.Fatalf("host %d waits for %s: lock %d has the notices %q, want %q", host+1, path, i, got, want)
					}
				}
			})
		}
	}
}

// releasingListener runs a callback after each notice. The test uses the callback to release a
// lock, so that the crowd shrinks while notices are being delivered.
type releasingListener struct {
	recorder
	release func()
}

func (l *releasingListener) Notice(n notice.Notice) {
	l.recorder.Notice(n)
	l.release()
}

func TestCrowdThatShrinksMissesNoBlockingNotice(t *testing.T) {
	bubble(t, func(r *rig) {
		ino, listeners := r.make("/a"), make([]releasingListener, 3*crowdSize)
		var others []*lockd.Lock
		for i := range listeners {
			listeners[i].release = func() { r.h.Release(others[len(others)-1-i]) }
			r.must(r.h.Lock(call(1), &lockd.Lock{Listener: &listeners[i]}, lockd.Request{Ino: ino, Mode: queue.PR}))
			others = append(others, r.lock(ino, queue.PR, 1))
		}
		r.must(r.h.LockAsync(call(2), new(lockd.Lock), lockd.Request{Ino: ino, Mode: queue.EX}))
		for i := range listeners {
			if got := listeners[i].kinds(); got != "blocking:EX" {
				t.Fatalf("notices of lock %d = %q, want \"blocking:EX\"", i, got)
			}
		}
	})
}

func TestCrowdIsListedAndItsTokensAreConfirmed(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		var locks []*lockd.Lock
		for range crowdSize {
			r.h.Release(r.lock(ino, queue.PW, 2)) // give each lock a different token
			locks = append(locks, r.lock(ino, queue.CR, 1))
		}
		if got := len(r.h.Locks(ino)); got != crowdSize || !r.h.IsCrowded(ino) {
			t.Errorf("%d locks are listed, want a crowd of %d", got, crowdSize)
		}
		for i, l := range locks {
			named := lockd.LockRef{Ino: ino, Mode: queue.CR, Token: l.Token()}
			for _, want := range []bool{true, false} {
				if held, err := r.h.ConfirmLock(nil, named); held != want || err != nil {
					t.Fatalf("lock %d is confirmed: %v, %v; want %v", i, held, err, want)
				}
				r.h.Release(l)
			}
		}
	})
}

// littleMemory is a configuration with a low limit on client memory. A request uses client memory
// to remember the conflicting locks of its own process. The limit is just enough for 200 such
// locks.
var littleMemory = lockd.Config{Limits: lockd.Limits{UserMemory: 30_000}}

func TestWaitsBehindManyOwnLocksKeepOnlyASample(t *testing.T) {
	bubbleWith(t, littleMemory, func(r *rig) {
		ino := r.make("/a")
		r.procs.set(func(p *processes) { p.busy[1] = true })
		var held []*lockd.Lock
		for range 500 {
			held = append(held, r.lock(ino, queue.PR, 1))
		}
		req := lockd.Request{Ino: ino, Mode: queue.EX}
		// Only the first request also has to wait for its host's intent.
		first, second := r.request(1, req).mustWait(), r.request(1, req).mustWait()
		for _, l := range held[:len(held)-1] {
			r.h.Release(l)
		}
		r.procs.set(func(p *processes) { p.busy[1] = false })
		first.mustEnd(lockd.ErrDeadlock) // it deadlocks on the one remaining lock
		second.mustEnd(lockd.ErrDeadlock)
	})
}

func TestOwnerOfManyLocksOvertakesDirectoryWaiters(t *testing.T) {
	bubbleWith(t, littleMemory, func(r *rig) {
		for _, path := range []string{"/d/a", "/d/sub/a"} {
			for range 300 {
				r.lock(r.make(path), queue.PR, 1)
			}
		}
		for i, dir := range []string{"/d/sub/", "/d/"} {
			r.must(r.h.LockAsync(call(uint32(2+i)), new(lockd.Lock), lockd.Request{Ino: r.make(dir), Mode: queue.EX}))
		}
		ino := r.make("/d/sub/b")
		r.lock(ino, queue.PR, 1)
		r.request(4, lockd.Request{Ino: ino, Mode: queue.PR, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
	})
}

func TestInheritedLocksBelowADirectoryCountAsClientMemory(t *testing.T) {
	bubbleWith(t, littleMemory, func(r *rig) {
		ino, req := r.make("/d/a"), lockd.Request{Ino: r.make("/d/"), Mode: queue.EX}
		for range 200 {
			r.lock(ino, queue.PR, 3)
		}
		r.procs.set(func(p *processes) { p.heirs[3] = []uint32{1} })
		stranger := r.lock(ino, queue.PR, 2)
		first := r.request(1, req).mustWait()
		r.request(1, req).mustEnd(memory.ErrLimit)
		r.h.Release(stranger)
		first.mustEnd(nil)
		if left := r.h.Memory().Total(); left != 0 {
			t.Errorf("%d bytes are still charged, want 0", left)
		}
	})
}

func TestHeirIsFoundInACrowd(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/d/a")
		for i := range uint32(crowdSize) {
			r.lock(ino, queue.PR, 10+i)
		}
		r.procs.set(func(p *processes) { p.heirs[500] = []uint32{1, firstDetached} })
		r.must(r.h.LockAsync(call(2), new(lockd.Lock), lockd.Request{Ino: r.make("/d/"), Mode: queue.EX}))
		faketime.Sleep(time.Second) // until everything is reported
		try := lockd.Request{Ino: r.make("/d/b"), Mode: queue.PR, Flags: queue.NoQueue}
		r.request(3, try).mustEnd(lockd.ErrBusy)
		r.request(1, try).mustEnd(nil)
		r.request(firstDetached, try).mustEnd(nil)
	})
}

func TestReaderIsNotComparedWithAllOtherReaders(t *testing.T) {
	const readers = lockd.CrowdSize / 2
	procs := &countingProcesses{processes: newProcesses()}
	bubbleWith(t, lockd.Config{Processes: procs}, func(r *rig) {
		dir, file := r.make("/d/"), r.make("/d/a")
		for i := range uint32(readers) {
			r.lock(file, queue.PR, 10+i)
		}
		faketime.Sleep(time.Second) // until everything is reported
		before := procs.count.Load()
		r.must(r.h.LockAsync(call(10), new(lockd.Lock), lockd.Request{Ino: dir, Mode: queue.EX}))
		synctest.Wait() // the request searches again once it has the intent on the root
		if n := procs.count.Load() - before; n > 2 {
			t.Errorf("two searches checked %d descriptors, want at most 2", n)
		}
	})
}

func TestHandoverLimitsNoticesPerUser(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		streams := make([]*notice.Subscription, 101)
		for i := range streams {
			streams[i] = r.h.Subscribe(notice.Filter{Ino: ino, UID: uint32(1 + i/100)})
			defer streams[i].Close()
		}
		for range 100 {
			r.h.Release(r.lock(ino, queue.EX, 1))
		}
		synctest.Wait()
		counts := make(map[uint32]int)
		for i, s := range streams {
			x := s.Export(counts)
			if last := x.Notices[len(x.Notices)-1].Notice; len(x.Notices)+int(x.Lost) != 200 || last.Kind != notice.Released {
				t.Fatalf("stream %d keeps %d notices up to %v, and has lost %d", i, len(x.Notices), last, x.Lost)
			}
		}
		if counts[1] > 17_000 || counts[2] != 200 {
			t.Errorf("notices handed over per user = %v, want at most 17000 for user 1 and 200 for user 2", counts)
		}
	})
}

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
