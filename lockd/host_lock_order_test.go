package lockd_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// lineUp makes a request that must wait, and returns when all hosts list it.
func (m *many) lineUp(host int, pid uint32, ino uint64, mode queue.Mode) *pendingCall {
	m.Helper()
	a := m.requestFrom(host, pid, lockd.Request{Ino: ino, Mode: mode})
	faketime.Sleep(200 * time.Millisecond)
	return a.mustWait()
}

// mustList checks that every host lists the requests of these processes, in this order.
func (m *many) mustList(ino uint64, want ...uint32) {
	m.Helper()
	for _, h := range m.hosts {
		var got []uint32
		for _, l := range h.NewLister().Requests(ino) {
			got = append(got, l.PID)
		}
		if !slices.Equal(got, want) {
			m.Fatalf("%s lists the requests of %v, want %v", h.Name(), got, want)
		}
	}
}

func TestRequestsAreListedAndServedInOrder(t *testing.T) {
	on := []int{0, 1, 0, 0, 2, 1, 0, 2, 2}
	modes := []queue.Mode{queue.PR, queue.EX, queue.PR, queue.EX, queue.PR, queue.EX, queue.EX, queue.EX, queue.PR}
	for _, c := range []struct{ held, wanted string }{{"/d/f", "/d/f"}, {"/d/", "/d/"}, {"/d/", "/d/f"}, {"/d/f", "/d/"}} {
		t.Run(fmt.Sprint(c), func(t *testing.T) {
			hosts(t, 3, func(m *many) {
				ino := m.make(c.wanted)
				held := m.has(0, 100, m.make(c.held), queue.EX)
				var calls []*pendingCall
				var pids []uint32
				for i, host := range on {
					pids = append(pids, uint32(i+1))
					calls = append(calls, m.lineUp(host, pids[i], ino, modes[i]))
				}
				m.mustList(ino, pids...)

				m.hosts[0].Release(held)
				for i, a := range calls {
					faketime.Sleep(5 * time.Second)
					m.mustList(ino, pids[i+1:]...)
					m.hosts[on[i]].Release(a.mustEnd(nil).l)
				}
			})
		})
	}
}

// The writer shares its host with the holder, so the state's queue does not stop the second reader.
func TestReaderStaysBehindAWriterOnAnotherHost(t *testing.T) {
	hosts(t, 2, func(m *many) {
		ino := m.make("/a")
		held := m.has(0, 1, ino, queue.PR)
		writer := m.lineUp(0, 2, ino, queue.EX)
		m.requestFrom(1, 4, lockd.Request{Ino: ino, Mode: queue.PR, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		reader := m.lineUp(1, 3, ino, queue.PR)
		m.stands(writer, reader)
		for _, h := range m.hosts {
			lister := h.NewLister()
			if by, _ := lister.Blockers(&lister.Requests(ino)[1]); len(by) != 1 || by[0].PID != 2 {
				t.Errorf("%s: the reader is blocked by %v, want process 2", h.Name(), by)
			}
		}

		m.hosts[0].Release(held)
		writer.mustEnd(nil)
		reader.mustWait()
		m.hosts[0].Release(writer.l)
		reader.mustEnd(nil)
	})
}

func TestDirectoryHolderLocksAFileThatOthersWaitFor(t *testing.T) {
	hosts(t, 2, func(m *many) {
		dir, file := m.make("/d/"), m.make("/d/f")
		m.has(0, 1, dir, queue.EX)
		m.lineUp(1, 2, file, queue.EX)
		m.lock(file, queue.EX, 1)
	})
}

func TestSecondSharedLockOfARunningProcessPassesAWriter(t *testing.T) {
	for writerHost := range 2 {
		hosts(t, 2, func(m *many) {
			ino := m.make("/a")
			m.procs[0].set(func(p *processes) { p.busy[1] = true })
			m.has(0, 1, ino, queue.PR)
			writer := m.lineUp(writerHost, 2, ino, queue.EX)
			stranger := m.lineUp(0, 3, ino, queue.PR)
			m.requestFrom(0, 1, lockd.Request{Ino: ino, Mode: queue.PR, Wait: 3 * time.Second}).mustEnd(nil)
			m.stands(writer, stranger)
		})
	}
}

func TestOverlappingSharedLocksDoNotStarveAWriter(t *testing.T) {
	hosts(t, 2, func(m *many) {
		ino := m.make("/a")
		m.procs[0].set(func(p *processes) { p.busy[1] = true })
		var server sync.WaitGroup
		defer server.Wait()
		for range 4 {
			server.Go(func() {
				for range 20 {
					var l lockd.Lock
					if err := m.h.Lock(call(1), &l, lockd.Request{Ino: ino, Mode: queue.PR}); err != nil {
						t.Error(err)
					}
					time.Sleep(2 * time.Second)
					m.h.Release(&l)
				}
			})
			faketime.Sleep(700 * time.Millisecond)
		}
		writer := m.requestFrom(1, 2, lockd.Request{Ino: ino, Mode: queue.EX, Wait: 10 * time.Second})
		m.hosts[1].Release(writer.mustEnd(nil).l)
	})
}

func TestKeysDoNotStarveTheirDirectory(t *testing.T) {
	for _, holdTime := range []time.Duration{700 * time.Millisecond, 7 * time.Second} {
		for host := range 2 {
			t.Run(fmt.Sprint(holdTime, " from host ", host+1), func(t *testing.T) {
				hosts(t, 2, func(m *many) {
					const threads = 5
					var server sync.WaitGroup
					defer server.Wait()
					ctx := m.ctx(20 * holdTime)
					for i := range threads {
						key := lockd.Request{Ino: m.make(fmt.Sprint("/d/", i)), Mode: queue.EX, Flags: queue.NoDlckWt}
						server.Go(func() {
							for ctx.Err() == nil {
								var l lockd.Lock
								if err := m.h.Lock(call(1), &l, key); err != nil {
									t.Error(err)
								}
								time.Sleep(holdTime)
								m.h.Release(&l)
							}
						})
						faketime.Sleep(holdTime / threads)
					}
					dir := m.requestFrom(host, 2, lockd.Request{Ino: m.make("/d/"), Mode: queue.EX, Wait: 10 * holdTime})
					m.hosts[host].Release(dir.mustEnd(nil).l)
				})
			})
		}
	}
}

func TestNestedKeysPassARequestForTheirDirectory(t *testing.T) {
	for host := range 2 {
		hosts(t, 2, func(m *many) {
			outer := m.has(0, 1, m.make("/d/outer"), queue.EX)
			inner := lockd.Request{Ino: m.make("/d/inner"), Mode: queue.EX, Flags: queue.NoDlckWt, Wait: 5 * time.Second}
			dir := m.lineUp(host, 2, m.make("/d/"), queue.EX)
			for range 10 {
				m.h.Release(m.requestFrom(0, 1, inner).mustEnd(nil).l)
			}
			dir.mustWait()
			m.h.Release(outer)
			dir.mustEnd(nil)
		})
	}
}

func TestNestedKeyWithAShortTimeoutSurvivesTheFirstPause(t *testing.T) {
	for host := range 2 {
		hosts(t, 2, func(m *many) {
			outer := m.has(0, 1, m.make("/d/outer"), queue.EX)
			inner := lockd.Request{Ino: m.make("/d/inner"), Mode: queue.EX, Flags: queue.NoDlckWt, Wait: time.Second}
			backup := m.lineUp(host, 2, m.make("/d/"), queue.PR)
			m.h.Release(m.requestFrom(0, 1, inner).mustEnd(nil).l)
			m.h.Release(outer)
			backup.mustEnd(nil)
		})
	}
}
