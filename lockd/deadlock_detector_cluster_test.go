package lockd_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// many is a test cluster of several hosts, each with its own fake processes. A process counts as
// stuck only while it is waiting for a request or for a child.
type many struct {
	*rig
	hosts []*lockd.Host
	links []*lockdtest.Link
	procs []*processes
}

// hosts runs a test with n hosts in fake time.
func hosts(t *testing.T, n int, f func(m *many)) {
	t.Helper()
	bubble(t, func(r *rig) {
		m := &many{rig: r, hosts: []*lockd.Host{r.h}, links: []*lockdtest.Link{r.m}, procs: []*processes{r.procs}}
		r.procs.strict = true
		for i := 1; i < n; i++ {
			p := newProcesses()
			p.strict = true
			h, link := r.start(lockd.Config{Name: fmt.Sprintf("host%d", i+1), Processes: p})
			m.hosts, m.links, m.procs = append(m.hosts, h), append(m.links, link), append(m.procs, p)
		}
		f(m)
		if err := r.log.View().Check(); err != nil {
			t.Error(err)
		}
	})
}

// has takes a lock for a process on the given host, and fails the test on error.
func (m *many) has(host int, pid uint32, ino uint64, mode queue.Mode) *lockd.Lock {
	m.Helper()
	l := &lockd.Lock{Listener: &recorder{}}
	if err := m.hosts[host].Lock(call(pid), l, lockd.Request{Ino: ino, Mode: mode}); err != nil {
		m.Fatalf("host %d, process %d: %v", host+1, pid, err)
	}
	return l
}

// requestFrom requests a lock in a goroutine, for a process on the given host.
func (m *many) requestFrom(host int, pid uint32, req lockd.Request) *pendingCall {
	faketime.Sleep(time.Millisecond) // give every wait a different age
	l := &lockd.Lock{Listener: &recorder{}}
	return m.callAsync(pid, l, func(c *lockd.Call, l *lockd.Lock) error { return m.hosts[host].Lock(c, l, req) })
}

// convertFrom converts a lock in a goroutine, for a process on the given host.
func (m *many) convertFrom(host int, pid uint32, l *lockd.Lock, mode queue.Mode) *pendingCall {
	faketime.Sleep(time.Millisecond)
	return m.callAsync(pid, l, func(c *lockd.Call, l *lockd.Lock) error {
		return m.hosts[host].Convert(c, l, lockd.Request{Mode: mode})
	})
}

// lockRangeFrom requests a byte range in a goroutine, for a process on the given host.
func (m *many) lockRangeFrom(host int, pid uint32, ino uint64) *pendingCall {
	faketime.Sleep(time.Millisecond)
	return m.callAsync(pid, nil, func(c *lockd.Call, _ *lockd.Lock) error {
		_, err := m.hosts[host].LockRange(c, ino, lockd.Range{Owner: uint64(pid), Write: true, Start: 0, End: 9, PID: pid}, true)
		return err
	})
}

// oneVictim waits up to a second for one of the requests to fail with ErrDeadlock. It returns that
// request and the remaining ones.
func (m *many) oneVictim(all ...*pendingCall) (victim *pendingCall, others []*pendingCall) {
	m.Helper()
	for range 40 {
		faketime.Sleep(25 * time.Millisecond)
		for i, a := range all {
			select {
			case <-a.done:
				if !errors.Is(a.err, lockd.ErrDeadlock) {
					m.Fatalf("request of process %d = %v, want ErrDeadlock", a.c.PID, a.err)
				}
				return a, slices.Delete(slices.Clone(all), i, i+1)
			default:
			}
		}
	}
	m.Fatal("no deadlock was found within a second")
	return nil, nil
}

// stands fails the test unless all of the requests are still waiting after a minute.
func (m *many) stands(all ...*pendingCall) {
	m.Helper()
	faketime.Sleep(time.Minute)
	for _, a := range all {
		a.mustWait()
	}
}

// verdicts returns the number of deadlocks found so far, and checks that all hosts agree on it.
func (m *many) verdicts() int {
	m.Helper()
	synctest.Wait()
	n := len(m.hosts[0].View().Deadlocks())
	for _, h := range m.hosts[1:] {
		if k := len(h.View().Deadlocks()); k != n {
			m.Errorf("%d deadlocks on %s, %d on %s", n, m.hosts[0].Name(), k, h.Name())
		}
	}
	return n
}

// TestTwoHostsDeadlock simulates `flock a; flock b` on one host and `flock b; flock a` on another.
// The younger request must fail, and every lock in the cycle must get a deadlock notice.
func TestTwoHostsDeadlock(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		first, second := m.has(0, 1, a, queue.EX), m.has(1, 2, b, queue.EX)
		x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		m.stands(x)
		y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		victim, others := m.oneVictim(x, y)
		if victim != y {
			t.Error("the victim is the older request, want the younger one")
		}
		for _, l := range []*lockd.Lock{first, second, x.l, y.l} {
			list := l.Listener.(*recorder).take()
			i := slices.IndexFunc(list, func(n notice.Notice) bool { return n.Kind == notice.Deadlock })
			if i < 0 || list[i].By.Host != "host2" || list[i].By.PID != 2 || list[i].Wanted != queue.EX || (list[i].Reason == "victim") != (l == y.l) {
				t.Errorf("notices = %+v, want a deadlock notice that names host2:2 as the victim", list)
			}
		}
		if n := m.verdicts(); n != 1 {
			t.Errorf("recorded deadlocks = %d, want 1", n)
		}
		for _, p := range m.hosts[0].View().Deadlocks()[0].Members {
			if p.Wait.Comm == "" || p.Blocker.Comm == "" || p.Wait.Tgid == p.Blocker.Tgid || p.Host == p.BlockerHost {
				t.Errorf("deadlock member = %+v, want a named waiter and blocker on different hosts", p)
			}
		}
		m.stands(others...)
		m.hosts[1].Release(second)
		x.mustEnd(nil)
		if n := m.hosts[0].Status().Deadlocks + m.hosts[1].Status().Deadlocks; n != 1 {
			t.Errorf("failed requests = %d, want 1", n)
		}
	})
}

// TestThreadDeadlock checks that a deadlock is found when a lock was requested by a secondary
// thread, whose start time differs from its process's.
func TestThreadDeadlock(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		m.procs[0].set(func(p *processes) { p.of[7] = 1 })
		m.has(0, 7, a, queue.EX)
		m.has(1, 2, b, queue.EX)
		x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		if victim, _ := m.oneVictim(x, y); victim != y {
			t.Error("the victim is the older request, want the younger one")
		}
	})
}

// TestOneHostDeadlock checks that a deadlock between two processes on the same host is broken by
// failing the younger request.
func TestOneHostDeadlock(t *testing.T) {
	hosts(t, 1, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		first := m.has(0, 1, a, queue.EX)
		m.has(0, 2, b, queue.EX)
		x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		y := m.requestFrom(0, 2, lockd.Request{Ino: a, Mode: queue.PR}).mustWait()
		if victim, _ := m.oneVictim(x, y); victim != y {
			t.Error("the victim is the older request, want the younger one")
		}
		y = m.requestFrom(0, 2, lockd.Request{Ino: a, Mode: queue.PR}).mustWait()
		m.oneVictim(y)
		y = m.requestFrom(0, 2, lockd.Request{Ino: a, Mode: queue.CW, Flags: queue.NoDlckWt}).mustWait()
		m.stands(x, y)
		close(x.cancel)
		x.mustEnd(lockd.ErrInterrupted)
		m.hosts[0].Release(first)
		y.mustEnd(nil)
		if n := m.verdicts(); n != 2 {
			t.Errorf("recorded deadlocks = %d, want 2", n)
		}
	})
}

// TestRingDeadlock checks that a cycle across three hosts has one victim. After the victim releases
// its lock, the other two requests are granted in turn.
func TestRingDeadlock(t *testing.T) {
	hosts(t, 3, func(m *many) {
		var inos []uint64
		var held []*lockd.Lock
		for i := range m.hosts {
			inos = append(inos, m.make(fmt.Sprintf("/d/%d", i)))
			held = append(held, m.has(i, uint32(i+1), inos[i], queue.PW))
		}
		var all []*pendingCall
		for i := range m.hosts {
			all = append(all, m.requestFrom(i, uint32(i+1), lockd.Request{Ino: inos[(i+1)%3], Mode: queue.PW}).mustWait())
		}
		victim, others := m.oneVictim(all...)
		if victim != all[2] {
			t.Error("the victim is not the youngest request")
		}
		m.stands(others...)
		m.hosts[2].Release(held[2])
		all[1].mustEnd(nil)
		all[0].mustWait()
		m.hosts[1].Release(all[1].l)
		m.hosts[1].Release(held[1])
		all[0].mustEnd(nil)
		if n := m.verdicts(); n != 1 {
			t.Errorf("recorded deadlocks = %d, want 1", n)
		}
	})
}

// TestConversionDeadlockOfTwoHosts checks that when two hosts both convert a lock from PR to EX,
// the younger conversion fails and its lock stays in PR.
func TestConversionDeadlockOfTwoHosts(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a := m.make("/a")
		first, second := m.has(0, 1, a, queue.PR), m.has(1, 2, a, queue.PR)
		x := m.convertFrom(0, 1, first, queue.EX).mustWait()
		y := m.convertFrom(1, 2, second, queue.EX).mustWait()
		if victim, _ := m.oneVictim(x, y); victim != y {
			t.Error("the victim is the older request, want the younger one")
		}
		m.mode(second, queue.PR)
		x.mustWait()
		m.hosts[1].Release(second)
		x.mustEnd(nil)
	})
}

// TestDirectoryDeadlock checks that a deadlock is found when one of its requests is for a directory
// and is blocked by a lock below that directory.
func TestDirectoryDeadlock(t *testing.T) {
	hosts(t, 2, func(m *many) {
		dir, x, y := m.make("/d/"), m.make("/d/x"), m.make("/y")
		below := m.has(0, 1, x, queue.PW)
		m.has(1, 2, y, queue.EX)
		a := m.requestFrom(1, 2, lockd.Request{Ino: dir, Mode: queue.EX}).mustWait()
		b := m.requestFrom(0, 1, lockd.Request{Ino: y, Mode: queue.EX}).mustWait()
		if victim, _ := m.oneVictim(a, b); victim != b {
			t.Error("the victim is the older request, want the younger one")
		}
		m.hosts[0].Release(below)
		a.mustEnd(nil)
	})
}

// TestBelowDirectoryDeadlock checks that a deadlock is found when one of its requests is for a file
// and is blocked by a lock on the file's directory.
func TestBelowDirectoryDeadlock(t *testing.T) {
	hosts(t, 2, func(m *many) {
		dir, x, y := m.make("/d/"), m.make("/d/x"), m.make("/y")
		above := m.has(0, 1, dir, queue.EX)
		m.has(1, 2, y, queue.EX)
		a := m.requestFrom(1, 2, lockd.Request{Ino: x, Mode: queue.PR}).mustWait()
		b := m.requestFrom(0, 1, lockd.Request{Ino: y, Mode: queue.EX}).mustWait()
		if victim, _ := m.oneVictim(a, b); victim != b {
			t.Error("the victim is the older request, want the younger one")
		}
		m.hosts[0].Release(above)
		a.mustEnd(nil)
	})
}

// TestRangeAgainstLock checks that a deadlock between a byte-range lock and an ordinary lock is
// broken by failing the younger request, whichever kind it is.
func TestRangeAgainstLock(t *testing.T) {
	for _, rangeFirst := range []bool{true, false} {
		t.Run(fmt.Sprint(rangeFirst), func(t *testing.T) {
			hosts(t, 2, func(m *many) {
				a, b := m.make("/a"), m.make("/b")
				held := m.has(0, 1, a, queue.EX)
				m.lockRangeFrom(1, 2, b).mustEnd(nil)
				var x, y *pendingCall
				if rangeFirst {
					x = m.lockRangeFrom(0, 1, b).mustWait()
					y = m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
				} else {
					y = m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
					x = m.lockRangeFrom(0, 1, b).mustWait()
				}
				victim, _ := m.oneVictim(x, y)
				if (victim == y) != rangeFirst {
					t.Error("the victim is the older request, want the younger one")
				}
				if rangeFirst {
					if err := m.hosts[1].UnlockRange(nil, b, lockd.Range{Owner: 2, Start: 0, End: 9}); err != nil {
						t.Error(err)
					}
					x.mustEnd(nil)
				} else {
					m.hosts[0].Release(held)
					y.mustEnd(nil)
				}
				for range m.hosts[0].View().RangeWaits(b) {
					t.Error("a byte-range request is still waiting")
				}
			})
		})
	}
}

// TestNestedDeadlock checks that a deadlock between nested flock(1) commands is found. On each
// host, a parent holds one lock and waits for a child that requests the other.
func TestNestedDeadlock(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		for i := range m.procs {
			m.procs[i].set(func(p *processes) {
				p.heirs[1], p.child[1] = []uint32{2}, 2
			})
		}
		m.has(0, 1, a, queue.EX)
		held := m.has(1, 1, b, queue.EX)
		x := m.requestFrom(0, 2, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		if victim, _ := m.oneVictim(x, y); victim != y {
			t.Error("the victim is the older request, want the younger one")
		}
		m.hosts[1].Release(held)
		x.mustEnd(nil)
	})
}

// TestDeadlockAfterRequesterHasEnded checks that a deadlock is found even if the process that
// requested one of its locks has exited, as flock(1) does after locking a shell's descriptor. The
// shell and its child still hold the lock.
func TestDeadlockAfterRequesterHasEnded(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		l := &lockd.Lock{Listener: &recorder{}, Opener: 1}
		if err := m.hosts[0].Lock(call(7), l, lockd.Request{Ino: a, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		m.has(1, 3, b, queue.EX)
		faketime.Sleep(time.Second)
		m.procs[0].set(func(p *processes) {
			p.gone[7], p.heirs[1], p.child[1] = true, []uint32{2}, 2
		})
		x := m.requestFrom(0, 2, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		y := m.requestFrom(1, 3, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		if victim, _ := m.oneVictim(x, y); victim != y {
			t.Error("the victim is the older request, want the younger one")
		}
		m.hosts[0].Release(l)
	})
}

// TestDeadlockAfterRequestingThreadHasEnded checks that a deadlock is found even if the threads
// that requested its locks exited before those locks were reported.
func TestDeadlockAfterRequestingThreadHasEnded(t *testing.T) {
	hosts(t, 2, func(m *many) {
		inos := [2]uint64{m.make("/a"), m.make("/b")}
		for i, ino := range inos {
			thread, process := uint32(11+i), uint32(1+i)
			m.procs[i].set(func(p *processes) { p.of[thread] = process })
			m.has(i, thread, ino, queue.EX)
			m.procs[i].set(func(p *processes) { p.gone[thread] = true })
		}
		faketime.Sleep(time.Second)
		x := m.requestFrom(0, 1, lockd.Request{Ino: inos[1], Mode: queue.EX}).mustWait()
		y := m.requestFrom(1, 2, lockd.Request{Ino: inos[0], Mode: queue.EX}).mustWait()
		if victim, _ := m.oneVictim(x, y); victim != y {
			t.Error("the victim is the older request, want the younger one")
		}
	})
}

// TestReaderOvertakesToBreakACycle checks that letting a reader overtake a writer breaks a cycle
// without a victim. The cycle consists of three processes:
//
//   - Process 1 holds /a in PR, and waits for /b.
//   - Process 2 waits for /a in EX.
//   - Process 3 holds /b, and waits for /a in PR, behind process 2.
//
// With processes 1 and 2 on one host and process 3 on another, the state cannot see the cycle. The
// table of process 3 must then stop holding it back.
func TestReaderOvertakesToBreakACycle(t *testing.T) {
	for _, on := range [][3]int{{0, 0, 0}, {0, 1, 2}, {0, 1, 1}, {0, 1, 0}, {0, 0, 1}} {
		t.Run(fmt.Sprint(on), func(t *testing.T) {
			hosts(t, 3, func(m *many) {
				a, b := m.make("/a"), m.make("/b")
				held := m.has(on[0], 1, a, queue.PR)
				other := m.has(on[2], 3, b, queue.EX)
				x := m.requestFrom(on[1], 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
				faketime.Sleep(time.Second)
				y := m.callAsync(3, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error {
					c.ExpectsLocalFS = true
					return m.hosts[on[2]].Lock(c, l, lockd.Request{Ino: a, Mode: queue.PR})
				})
				faketime.Sleep(time.Second)
				y.mustWait()
				z := m.requestFrom(on[0], 1, lockd.Request{Ino: b, Mode: queue.EX})
				y.mustEnd(nil)
				m.hosts[on[2]].Release(y.l)
				m.hosts[on[2]].Release(other)
				z.mustEnd(nil)
				m.hosts[on[0]].Release(held)
				x.mustEnd(nil)
				if n := m.verdicts(); n != 0 {
					t.Errorf("recorded deadlocks = %d, want 0", n)
				}
			})
		})
	}
}

// TestCycleOfHostsMustLastIfAThreadCanRelease checks that if another thread could release one of a
// cycle's locks, the cycle counts as a deadlock only after Config.DeadlockWait. If that thread does
// release the lock, no request fails.
func TestCycleOfHostsMustLastIfAThreadCanRelease(t *testing.T) {
	for _, lets := range []bool{false, true} {
		t.Run(fmt.Sprint(lets), func(t *testing.T) {
			hosts(t, 2, func(m *many) {
				a, b := m.make("/a"), m.make("/b")
				m.procs[0].set(func(p *processes) { p.busy[1] = true })
				held := m.has(0, 1, a, queue.EX)
				m.has(1, 2, b, queue.EX)
				x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
				y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
				if lets {
					faketime.Sleep(2 * time.Second)
					m.hosts[0].Release(held)
					y.mustEnd(nil)
					m.stands(x)
					if n := m.verdicts(); n != 0 {
						t.Errorf("recorded deadlocks = %d, want 0", n)
					}
					return
				}
				start := time.Now()
				y.mustEnd(lockd.ErrDeadlock)
				if d := time.Since(start); d < 10*time.Second || d > 11*time.Second {
					t.Errorf("the deadlock was broken after %v, want 10s to 11s", d)
				}
				x.mustWait()
			})
		})
	}
}

// TestBreakableCycleHidesNoDeadlock checks that a real deadlock is still found when there is also a
// wait cycle that a running process could break.
func TestBreakableCycleHidesNoDeadlock(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		m.procs[0].set(func(p *processes) { p.busy[1] = true })
		m.has(0, 1, a, queue.PR) // process 1 could still release this lock
		m.has(0, 3, a, queue.PR)
		m.has(1, 2, b, queue.EX)
		x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		faketime.Sleep(2 * time.Second)
		x.mustWait()
		y.mustWait()
		z := m.requestFrom(0, 3, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		if victim, _ := m.oneVictim(x, y, z); victim != z {
			t.Error("the victim is not the youngest request")
		}
	})
}

// TestQueueOfTimeoutsCausesFewSuspicions closes a cycle that leads through any one of many queued
// requests with a timeout.
func TestQueueOfTimeoutsCausesFewSuspicions(t *testing.T) {
	hosts(t, 1, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		m.has(0, 1, a, queue.PR)
		m.has(0, 2, b, queue.EX)
		for i := range uint32(60) {
			m.requestFrom(0, 10+i, lockd.Request{Ino: a, Mode: queue.EX, Wait: 5 * time.Second})
		}
		m.requestFrom(0, 2, lockd.Request{Ino: a, Mode: queue.PR})
		last := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX})
		faketime.Sleep(3 * time.Second)
		last.mustWait()
		if n := len(m.hosts[0].View().Suspicions()); n == 0 || n > 24 {
			t.Errorf("%d suspicions, want 1 to 24", n)
		}
	})
}

// TestSuspicionLastsWhileAHostIsPartitioned checks that a suspicion stays unresolved while one of
// its hosts is partitioned, and is dropped when that host's session ends.
func TestSuspicionLastsWhileAHostIsPartitioned(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		m.has(0, 1, a, queue.EX)
		m.has(1, 2, b, queue.EX)
		y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Second)
		m.links[1].SetDeliveryPaused(true)
		m.links[1].SetPartitioned(true)
		session := m.hosts[1].Session()
		x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		faketime.Sleep(5 * time.Second)
		x.mustWait()
		if n := len(m.hosts[0].View().Suspicions()); n != 1 {
			t.Errorf("suspicions during the partition = %d, want 1", n)
		}
		m.log.EndSession(session)
		x.mustEnd(nil)
		if n := len(m.hosts[0].View().Suspicions()); n != 0 {
			t.Errorf("%d suspicions are left", n)
		}
		m.links[1].SetPartitioned(false)
		m.links[1].SetDeliveryPaused(false)
		y.mustWait()
	})
}

// TestDeadlockAfterSnapshot checks that a host acts on suspicions and deadlocks that it learns of
// from a snapshot.
func TestDeadlockAfterSnapshot(t *testing.T) {
	for _, asked := range []bool{true, false} {
		t.Run(fmt.Sprint(asked), func(t *testing.T) {
			hosts(t, 2, func(m *many) {
				a, b := m.make("/a"), m.make("/b")
				m.has(0, 1, a, queue.EX)
				m.has(1, 2, b, queue.EX)
				x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
				y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
				if asked {
					m.links[1].SetDeliveryPaused(true)
					faketime.Sleep(time.Second)
					y.mustWait()
				} else {
					m.links[1].SetDelay(100 * time.Millisecond)
					for len(m.hosts[0].View().Deadlocks()) == 0 {
						faketime.Sleep(time.Millisecond)
					}
					y.mustWait()
				}
				m.links[1].Restore()
				if victim, _ := m.oneVictim(x, y); victim != y {
					t.Error("the victim is the older request, want the younger one")
				}
			})
		})
	}
}

// TestDeadlockOptOut checks that a lock with NoDlckBlk is never part of a deadlock.
func TestDeadlockOptOut(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		l := new(lockd.Lock)
		if err := m.hosts[0].Lock(call(1), l, lockd.Request{Ino: a, Mode: queue.EX, Flags: queue.NoDlckBlk}); err != nil {
			t.Fatal(err)
		}
		m.has(1, 2, b, queue.EX)
		x := m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		m.stands(x, y)
	})
}

// TestReportsEndWithSession checks that a session's reports are deleted when the session ends. A
// waiting request survives its session, so the host must report it again in the next one.
func TestReportsEndWithSession(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a := m.make("/a")
		m.has(0, 1, a, queue.EX)
		y := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Second)
		count := func() (held, waits int) {
			for r := range m.hosts[0].View().Reports(a) {
				if r.IsWait() {
					waits++
				} else {
					held++
				}
			}
			return held, waits
		}
		if held, waits := count(); held != 1 || waits != 1 {
			t.Fatalf("reported %d locks and %d waits, want 1 and 1", held, waits)
		}
		m.log.EndSession(m.hosts[1].Session())
		faketime.Sleep(time.Second)
		y.mustWait()
		if held, waits := count(); held != 1 || waits != 1 {
			t.Errorf("in the next session: reported %d locks and %d waits, want 1 and 1", held, waits)
		}
		m.log.EndSession(m.hosts[0].Session())
		y.mustEnd(nil)
		faketime.Sleep(time.Second)
		if held, waits := count(); held != 1 || waits != 0 {
			t.Errorf("after the grant: reported %d locks and %d waits, want 1 and 0", held, waits)
		}
		m.hosts[1].Release(y.l)
		faketime.Sleep(time.Second)
		if held, waits := count(); held != 0 || waits != 0 {
			t.Errorf("after the release: reported %d locks and %d waits, want none", held, waits)
		}
	})
}

// TestLocksAreListedRemotelyWithin200ms checks that a lock and a wait are listed on every host
// within 200 ms.
func TestLocksAreListedRemotelyWithin200ms(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a := m.make("/a")
		faketime.Sleep(time.Minute) // let the hosts become idle
		for range 20 {
			faketime.Sleep(7 * time.Millisecond)
			l := m.has(0, 1, a, queue.PW)
			x := m.requestFrom(0, 2, lockd.Request{Ino: a, Mode: queue.PR}).mustWait()
			faketime.Sleep(200 * time.Millisecond)
			list := m.hosts[1].Locks(a)
			if len(list) != 2 || list[0].Mode != queue.PW || list[0].PID != 1 || list[1].Wanted != queue.PR || list[1].PID != 2 {
				t.Fatalf("remote listing = %+v, want a PW holder and a PR waiter", list)
			}
			if err := m.hosts[0].Convert(nil, l, lockd.Request{Mode: queue.CR}); err != nil {
				t.Fatal(err)
			}
			x.mustEnd(nil)
			faketime.Sleep(200 * time.Millisecond)
			list = m.hosts[1].Locks(a)
			if len(list) != 2 || list[0].Wanted != queue.None || list[1].Wanted != queue.None {
				t.Fatalf("remote listing after the conversion = %+v, want two holders", list)
			}
			m.hosts[0].Release(l)
			m.hosts[0].Release(x.l)
			faketime.Sleep(200 * time.Millisecond)
			if list := m.hosts[1].Locks(a); len(list) != 0 {
				t.Fatalf("remote listing after the release = %+v, want none", list)
			}
			faketime.Sleep(3 * time.Second)
		}
	})
}

// The state keeps only the most recent deadlocks, so a host that restores a snapshot may never
// learn that one of its requests was chosen as a victim. The deadlock must then be found again.
func TestDeadlockMissingFromSnapshotIsFoundAgain(t *testing.T) {
	hosts(t, 2, func(m *many) {
		a, b := m.make("/a"), m.make("/b")
		var files []uint64
		for i := range 80 {
			files = append(files, m.make(fmt.Sprint("/f", i)))
			m.has(0, uint32(100+i), files[i], queue.EX)
		}
		m.has(0, 1, a, queue.EX)
		m.has(1, 2, b, queue.EX)
		m.requestFrom(0, 1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		victim := m.requestFrom(1, 2, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		m.links[1].SetDelay(100 * time.Millisecond)
		for len(m.hosts[0].View().Deadlocks()) == 0 {
			faketime.Sleep(time.Millisecond)
		}
		m.links[1].SetDeliveryPaused(true)
		for i := range files {
			m.requestFrom(0, uint32(100+i), lockd.Request{Ino: files[i^1], Mode: queue.EX})
		}
		faketime.Sleep(time.Second)
		m.links[1].SetDelay(0)
		m.links[1].Restore()
		faketime.Sleep(5 * time.Second)
		select {
		case <-victim.done:
			victim.mustEnd(lockd.ErrDeadlock)
		default:
			t.Error("the victim still waits")
		}
	})
}
