package lockd_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// hosts starts hosts until there are n, and returns them along with their connections to the log.
func (r *rig) hosts(n int) (hosts []*lockd.Host, links []*lockdtest.Link) {
	r.Helper()
	hosts, links = []*lockd.Host{r.h}, []*lockdtest.Link{r.m}
	for i := 2; i <= n; i++ {
		h, m := r.start(lockd.Config{Name: fmt.Sprintf("host%d", i)})
		hosts, links = append(hosts, h), append(links, m)
	}
	return hosts, links
}

// TestDirectoryLockIsGrantedAmidLocksBelow checks that neither side starves when three hosts
// continuously take CW locks below a directory and a fourth requests EX on the directory.
func TestDirectoryLockIsGrantedAmidLocksBelow(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, links := r.hosts(4)
		for _, m := range links {
			m.SetDelay(300 * time.Microsecond)
		}
		dir := r.make("/d/")
		var stop atomic.Bool
		var rounds [3]atomic.Int64
		ended := make(chan struct{})
		storms := 0
		for i, h := range hosts[:3] {
			for k := range 4 {
				ino := r.make(fmt.Sprintf("/d/%d", (i+k)%3))
				storms++
				go func() {
					defer func() { ended <- struct{}{} }()
					for pid := uint32(10*i + k + 1); !stop.Load(); rounds[i].Add(1) {
						var l lockd.Lock
						if err := h.Lock(call(pid), &l, lockd.Request{Ino: ino, Mode: queue.CW}); err != nil {
							t.Errorf("host%d: %v", i+1, err)
							return
						}
						time.Sleep(time.Duration(100+50*k) * time.Microsecond)
						h.Release(&l)
					}
				}()
			}
		}
		faketime.Sleep(time.Second)
		for range 5 {
			l, start := new(lockd.Lock), time.Now()
			if err := hosts[3].Lock(call(100), l, lockd.Request{Ino: dir, Mode: queue.EX, Wait: 20 * time.Second}); err != nil {
				t.Fatalf("EX on the directory: %v after %v", err, time.Since(start))
			}
			t.Logf("granted after %v", time.Since(start))
			for x := range r.log.View().HostLocks(dir) {
				if x.Mode != queue.None && x.Session != hosts[3].Session() {
					t.Errorf("another host has a lock on the directory during EX: %+v", x)
				}
			}
			hosts[3].Release(l)
			var before [3]int64
			for i := range rounds {
				before[i] = rounds[i].Load()
			}
			faketime.Sleep(500 * time.Millisecond)
			for i := range rounds {
				if rounds[i].Load() == before[i] {
					t.Errorf("host%d got no lock within 500ms of the directory's release", i+1)
				}
			}
		}
		stop.Store(true)
		for range storms {
			<-ended
		}
	})
}

// TestFIFOBetweenHosts checks that hosts get a lock in the order of their requests.
func TestFIFOBetweenHosts(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(5)
		ino := r.make("/a")
		held := r.lock(ino, queue.EX, 1)
		modes := []queue.Mode{queue.EX, queue.PR, queue.PW, queue.CW}
		var asked []*pendingCall
		for i, h := range hosts[1:] {
			asked = append(asked, r.requestOn(h, uint32(i+2), lockd.Request{Ino: ino, Mode: modes[i]}).mustWait())
		}
		r.h.Release(held)
		for i, a := range asked {
			a.mustEnd(nil)
			for _, later := range asked[i+1:] {
				later.mustWait()
			}
			hosts[i+1].Release(a.l)
		}
	})
}

// TestListingNeverShowsFormerHolder checks that a listing omits the previous holder on another
// host, even before that holder's report has been withdrawn.
func TestListingNeverShowsFormerHolder(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		ino := r.make("/a")
		held := r.lock(ino, queue.EX, 1)
		faketime.Sleep(time.Second) // until it is reported
		next := r.requestOn(hosts[1], 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		if list := hosts[1].Locks(ino); len(list) != 2 {
			t.Fatalf("listing during the wait = %+v, want a holder and a waiter", list)
		}
		r.h.Release(held)
		next.mustEnd(nil)
		if list := hosts[1].Locks(ino); len(list) != 1 || !list[0].IsLocal {
			t.Errorf("listing after the grant = %+v, want only the local holder", list)
		}
	})
}

// TestCohort checks that a host with a long local queue passes a recalled lock to another host
// after a limited number of local grants.
func TestCohort(t *testing.T) {
	const cohort = 5
	bubbleWith(t, lockd.Config{Limits: lockd.Limits{CohortSize: cohort, CohortTime: time.Hour}}, func(r *rig) {
		hosts, _ := r.hosts(2)
		ino := r.make("/a")
		held := r.lock(ino, queue.EX, 1)
		var local []*pendingCall
		for i := range 20 {
			local = append(local, r.request(uint32(i+10), lockd.Request{Ino: ino, Mode: queue.EX}).mustWait())
		}
		other := r.requestOn(hosts[1], 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		r.h.Release(held)
		granted := func() (n int) {
			synctest.Wait()
			for _, a := range local {
				if a.l.Mode() != queue.None {
					r.h.Release(a.l)
					n++
				}
			}
			return n
		}
		total := 0
		for n := granted(); n > 0; n = granted() {
			total += n
		}
		other.mustEnd(nil)
		if total > cohort+1 {
			t.Errorf("%d local requests were granted before the other host's, want at most the cohort plus one", total)
		}
		hosts[1].Release(other.l)
		for total < len(local) {
			n := granted()
			if n == 0 {
				t.Fatalf("%d of %d were granted in the end", total, len(local))
			}
			total += n
		}
	})
}

// TestOneOfSeveralHostsMakesANewName has several hosts create the same name concurrently. Exactly
// one succeeds, and the others get the same inode and can lock it.
func TestOneOfSeveralHostsMakesANewName(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, links := r.hosts(3)
		for i := range 100 {
			for k, m := range links {
				m.SetDelay(time.Duration((i+k)%3) * time.Millisecond)
			}
			name := fmt.Sprint("n", i)
			type outcome struct {
				res lockd.Result
				err error
			}
			outcomes := make(chan outcome, len(hosts))
			for _, h := range hosts {
				go func() {
					res, err := h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{
						Parent: state.Root, Name: []byte(name), Perm: 0o644, Lock: true,
					}}})
					if n := h.View().Lookup(state.Root, name); n == nil || n.Ino != res.Ino {
						t.Errorf("%s: Execute returned before the view had the file", name)
					}
					outcomes <- outcome{res, err}
				}()
			}
			made, ino := 0, uint64(0)
			for range hosts {
				o := <-outcomes
				switch o.err {
				case nil:
					made++
				case state.Exists:
				default:
					t.Fatalf("%s: %v", name, o.err)
				}
				if ino != 0 && ino != o.res.Ino {
					t.Errorf("%s is node %d and node %d", name, ino, o.res.Ino)
				}
				ino = o.res.Ino
			}
			if made != 1 {
				t.Errorf("%s was created %d times, want once", name, made)
			}
			for k, h := range hosts {
				a := r.requestOn(h, uint32(k+1), lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
				h.Release(a.l)
			}
		}
	})
}

// TestWithoutQuorum checks that without a quorum, operations that need the log either block or time
// out, whichever the caller asked for. Cached locks must still be granted until the host enters
// jeopardy.
func TestWithoutQuorum(t *testing.T) {
	bubble(t, func(r *rig) {
		warm, cold := r.make("/warm"), r.make("/cold")
		r.h.Release(r.lock(warm, queue.EX, 1))
		hosts, _ := r.hosts(2)
		hosts[1].Release(r.requestOn(hosts[1], 1, lockd.Request{Ino: cold, Mode: queue.EX}).mustEnd(nil).l)
		r.m.SetPartitioned(true)
		r.m.SetDeliveryPaused(true)
		r.h.Release(r.lock(warm, queue.EX, 1))
		waits := r.request(2, lockd.Request{Ino: cold, Mode: queue.EX}).mustWait()
		timed := func(want error, most time.Duration, f func() error) {
			t.Helper()
			start := time.Now()
			if err := f(); err != want || time.Since(start) > most {
				t.Errorf("the operation returned %v after %v, want %v in time", err, time.Since(start), want)
			}
		}
		timed(lockd.ErrBusy, 1100*time.Millisecond, func() error {
			return r.h.Lock(call(3), new(lockd.Lock), lockd.Request{Ino: cold, Mode: queue.PR, Flags: queue.NoQueue})
		})
		timed(lockd.ErrTimeout, 2*time.Second, func() error {
			return r.h.Lock(call(3), new(lockd.Lock), lockd.Request{Ino: cold, Mode: queue.PR, Wait: 2 * time.Second})
		})
		timed(lockd.ErrNoQuorum, 5*time.Second, func() error {
			_, err := r.h.Execute(nil, appendTo(cold, "x"))
			return err
		})
		faketime.Sleep(10 * time.Second) // the lease expires, and no new session can be opened
		timed(lockd.ErrBusy, 1100*time.Millisecond, func() error {
			return r.h.Lock(call(3), new(lockd.Lock), lockd.Request{Ino: warm, Mode: queue.PR, Flags: queue.NoQueue})
		})
		timed(lockd.ErrTimeout, 2*time.Second, func() error {
			return r.h.Lock(call(3), new(lockd.Lock), lockd.Request{Ino: warm, Mode: queue.PR, Wait: 2 * time.Second})
		})
		waits.mustWait()
		r.m.SetPartitioned(false)
		r.m.SetDeliveryPaused(false)
		waits.mustEnd(nil)
		r.h.Release(waits.l)
		r.h.Release(r.lock(warm, queue.EX, 1))
		r.mustBeEmpty()
	})
}

// TestCachedLocksOfIsolatedHostKeepNamesBusy partitions a host that has cached locks below a
// directory. Until its session expires, removing or renaming those files fails with ErrBusy after
// about a second. Creating new files is not delayed.
func TestCachedLocksOfIsolatedHostKeepNamesBusy(t *testing.T) {
	bubble(t, func(r *rig) {
		r.log.StartExpiringSessions()
		hosts, links := r.hosts(2)
		dir, file, sub := r.make("/d/"), r.make("/d/f"), r.make("/d/sub/")
		target := r.make("/d/target")
		for _, ino := range []uint64{file, sub, target} {
			hosts[1].Release(r.requestOn(hosts[1], 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l)
		}
		links[1].SetPartitioned(true)
		links[1].SetDeliveryPaused(true)
		remove := func(name string, dirs bool) error {
			_, err := r.h.Remove(nil, &statepb.Remove{Parent: dir, Name: []byte(name), Dir: dirs})
			return err
		}
		rename := func(from, to string) error {
			_, err := r.h.Rename(nil, &statepb.Rename{Parent: dir, Name: []byte(from), NewParent: dir, NewName: []byte(to)})
			return err
		}
		timed := func(what string, want error, least, most time.Duration, f func() error) {
			t.Helper()
			start := time.Now()
			if err := f(); err != want || time.Since(start) < least || time.Since(start) > most {
				t.Errorf("%s: %v after %v, want %v", what, err, time.Since(start), want)
			}
		}
		const bound, soon = 1100 * time.Millisecond, 100 * time.Millisecond
		timed("rm", lockd.ErrBusy, 900*time.Millisecond, bound, func() error { return remove("f", false) })
		timed("rmdir", lockd.ErrBusy, 900*time.Millisecond, bound, func() error { return remove("sub", true) })
		timed("mv", lockd.ErrBusy, 900*time.Millisecond, bound, func() error { return rename("f", "g") })
		other := r.make("/d/other")
		timed("mv over", lockd.ErrBusy, 900*time.Millisecond, bound, func() error { return rename("other", "target") })
		timed("mkdir, touch, rm", nil, 0, soon, func() error {
			r.make("/d/new/x")
			return remove("other", false)
		})
		_ = other
		faketime.Sleep(11 * time.Second)
		timed("rm", nil, 0, soon, func() error { return remove("f", false) })
		timed("mv over", nil, 0, soon, func() error { return rename("new", "sub") })
		if hosts[1].CheckLease() == nil {
			t.Error("the partitioned host still has a lease")
		}
	})
}

// TestLockIsLostBeforeAnotherHostGetsIt checks, for several kinds of network failure, that an
// isolated host loses its lock before another host gets it.
func TestLockIsLostBeforeAnotherHostGetsIt(t *testing.T) {
	for name, cut := range map[string]func(m *lockdtest.Link){
		"cut off":               func(m *lockdtest.Link) { m.SetPartitioned(true); m.SetDeliveryPaused(true) },
		"hears nothing":         func(m *lockdtest.Link) { m.SetDeliveryPaused(true) },
		"is not heard":          func(m *lockdtest.Link) { m.SetPartitioned(true) },
		"hears everything late": func(m *lockdtest.Link) { m.SetDelay(3 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(r *rig) {
				r.log.StartExpiringSessions()
				hosts, links := r.hosts(2)
				for n := range 10 {
					ino := r.make(fmt.Sprintf("/a%d", n))
					rec := &recorder{}
					l := &lockd.Lock{Listener: rec}
					if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
						t.Fatal(err)
					}
					faketime.Sleep(time.Duration(n) * 97 * time.Millisecond)
					cut(links[0])
					begin := time.Now()
					other := &lockd.Lock{}
					if err := hosts[1].Lock(call(2), other, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
						t.Fatal(err)
					}
					if r.h.CheckLock(l) == nil {
						t.Fatalf("both hosts hold the lock %v after the failure", time.Since(begin))
					}
					if d := time.Since(begin); d > 30*time.Second {
						t.Errorf("failover took %v, want at most 30s", d)
					}
					hosts[1].Release(other)
					links[0].SetPartitioned(false)
					links[0].SetDeliveryPaused(false)
					links[0].SetDelay(0)
					r.h.Release(l)
					// The host recovers on its own.
					again := r.request(1, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
					r.h.Release(again.l)
				}
			})
		})
	}
}

// TestLockDelayBetweenHosts checks that the lock delay applies when the holder's session expires,
// but not when the holder's host shuts down cleanly.
func TestLockDelayBetweenHosts(t *testing.T) {
	bubble(t, func(r *rig) {
		r.log.StartExpiringSessions()
		hosts, links := r.hosts(3)
		ino := r.make("/a")
		if _, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{
			Ino: ino, Name: []byte(state.XattrLockDelay), Value: []byte("20"),
		}}}); err != nil {
			t.Fatal(err)
		}
		held := r.requestOn(hosts[1], 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
		waiting := r.request(1, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		links[1].SetPartitioned(true)
		links[1].SetDeliveryPaused(true)
		for hosts[1].CheckLock(held.l) == nil {
			faketime.Sleep(10 * time.Millisecond)
		}
		lost := time.Now()
		faketime.Sleep(20 * time.Second)
		waiting.mustWait()
		waiting.mustEnd(nil)
		if d := time.Since(lost); d > 25*time.Second {
			t.Errorf("granted %v after the loss, want at most 25s", d)
		}
		r.h.Release(waiting.l)
		r.requestOn(hosts[2], 3, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
		waiting = r.request(1, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		left := time.Now()
		hosts[2].Close()
		waiting.mustEnd(nil)
		if d := time.Since(left); d > time.Second {
			t.Errorf("granted %v after a clean shutdown, want at most 1s", d)
		}
		r.h.Release(waiting.l)
	})
}
