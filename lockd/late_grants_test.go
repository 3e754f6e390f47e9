package lockd_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// briefWait is long enough for a waiting open to ask for the holders, and shorter than any limit.
const briefWait = 100 * time.Millisecond

// plainOpen is the request of `9>FILE`.
func plainOpen(ino uint64) lockd.Request {
	return lockd.Request{Ino: ino, Mode: queue.PW, Opens: true, NotesLateGrant: true}
}

func (r *rig) mustBeLate(h *lockd.Host, l *lockd.Lock, want bool) {
	r.Helper()
	if got := h.LateGrantOf(l).IsLate; got != want {
		r.Errorf("the grant is late = %t, want %t", got, want)
	}
}

// Each call of openBehind acts as a new process.
const firstOpener = 1000

var openerCount atomic.Uint32

// openBehind opens a file on h, and lets its holder on the first host release it after the given
// time.
func (r *rig) openBehind(holder *lockd.Lock, h *lockd.Host, ino uint64, d time.Duration) *lockd.Lock {
	r.Helper()
	open := r.requestOn(h, firstOpener+openerCount.Add(1), plainOpen(ino)).mustWait()
	faketime.Sleep(d)
	r.h.Release(holder)
	faketime.Sleep(time.Millisecond)
	return open.mustEnd(nil).l
}

// lateHolder returns a lock on the first host whose open has waited for another holder.
func (r *rig) lateHolder(ino uint64) *lockd.Lock {
	r.Helper()
	l := r.openBehind(r.lock(ino, queue.EX, 1), r.h, ino, briefWait)
	r.mustBeLate(r.h, l, true)
	return l
}

// onEitherHost runs a test with the first host, and again with a second one.
func onEitherHost(t *testing.T, test func(r *rig, h *lockd.Host, ino uint64)) {
	t.Run("same host", func(t *testing.T) {
		bubble(t, func(r *rig) { test(r, r.h, r.make("/d/a")) })
	})
	t.Run("other host", func(t *testing.T) {
		bubble(t, func(r *rig) {
			host2, _ := r.start(lockd.Config{Name: "host2"})
			test(r, host2, r.make("/d/a"))
		})
	})
}

func TestOnlyTheFirstTryLockAfterALateGrantIsRefused(t *testing.T) {
	onEitherHost(t, func(r *rig, h *lockd.Host, ino uint64) {
		l := r.openBehind(r.lock(ino, queue.PR, 1), h, ino, briefWait)
		if first, second := h.RefuseLateGrant(l), h.RefuseLateGrant(l); !first || second {
			r.Errorf("refusals = %t, %t, want true, false", first, second)
		}
	})
}

// The holder has left, but its report and its host lock are still there.
func TestWaitForASlowLogIsNotLate(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		faketime.Sleep(briefWait)
		r.m.SetDeliveryPaused(true)
		open := r.requestOn(host2, 2, plainOpen(ino)).mustWait()
		r.h.Release(holder)
		faketime.Sleep(briefWait)
		open.mustWait()
		r.m.SetDeliveryPaused(false)
		faketime.Sleep(briefWait)
		r.mustBeLate(host2, open.mustEnd(nil).l, false)
	})
}

func TestHolderThatMayBeRefusedMakesNobodyLate(t *testing.T) {
	onEitherHost(t, func(r *rig, h *lockd.Host, ino uint64) {
		r.mustBeLate(h, r.openBehind(r.lateHolder(ino), h, ino, briefWait), false)
	})
}

func TestLateHolderThatKeepsItsLockMakesOthersLate(t *testing.T) {
	onEitherHost(t, func(r *rig, h *lockd.Host, ino uint64) {
		l := r.openBehind(r.lateHolder(ino), h, ino, 5*briefWait)
		r.mustBeLate(h, l, true)
		h.Release(l)
		faketime.Sleep(briefWait)

		accepted := r.requestOn(r.h, 1, plainOpen(ino))
		faketime.Sleep(briefWait)
		holder := r.openBehind(accepted.mustEnd(nil).l, r.h, ino, briefWait)
		r.h.AcceptLateGrant(holder)
		r.mustBeLate(h, r.openBehind(holder, h, ino, briefWait), true)
	})
}

// Without this, loops that take long from their open to their try-lock would never end.
func TestSlowTryLockIsExpectedTheNextTime(t *testing.T) {
	const delay = 3 * time.Second
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		first := r.lateHolder(ino)
		second := r.request(5, plainOpen(ino))
		faketime.Sleep(delay)
		r.h.RefuseLateGrant(first)
		r.h.Release(first)
		r.mustBeLate(r.h, second.mustEnd(nil).l, true)
		r.mustBeLate(r.h, r.openBehind(second.l, r.h, ino, delay), false)
	})
}

func TestWaitForTheHolderOfADirectoryIsLate(t *testing.T) {
	for _, mode := range []queue.Mode{queue.PR, queue.EX} {
		t.Run(mode.String(), func(t *testing.T) {
			onEitherHost(t, func(r *rig, h *lockd.Host, ino uint64) {
				r.mustBeLate(h, r.openBehind(r.lock(r.make("/d/"), mode, 1), h, ino, briefWait), true)
			})
		})
	}
}

// longWait is several times what a try-lock waits for other hosts, and shorter than a lease.
const longWait = 4 * time.Second

// The open waits behind a request for the directory, which waits for the holder of another file.
func TestLongWaitBehindARequestIsNotLate(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/d/a")
		r.lock(r.make("/d/b"), queue.EX, 1)
		forDirectory := r.request(2, lockd.Request{Ino: r.make("/d/"), Mode: queue.EX}).mustWait()
		open := r.request(3, plainOpen(ino)).mustWait()
		faketime.Sleep(longWait)
		close(forDirectory.cancel)
		faketime.Sleep(briefWait)
		r.mustBeLate(r.h, open.mustEnd(nil).l, false)
	})
}

// Two hosts wait for a third, which has died. The first to get the lock runs a short job.
func TestWaitForADeadHostIsLateOnlyBehindAHolder(t *testing.T) {
	const shortJob = 30 * time.Millisecond
	for name, wasHeld := range map[string]bool{"cached lock": false, "held lock": true} {
		// The job must be noticed wherever it falls between two questions.
		for delay := longWait; delay < longWait+160*time.Millisecond; delay += 50 * time.Millisecond {
			t.Run(name+"/"+delay.String(), func(t *testing.T) {
				bubble(t, func(r *rig) {
					host2, _ := r.start(lockd.Config{Name: "host2"})
					host3, _ := r.start(lockd.Config{Name: "host3"})
					ino := r.make("/a")
					former := r.lock(ino, queue.EX, 1)
					if !wasHeld {
						r.h.Release(former)
					}
					faketime.Sleep(briefWait)
					r.m.SetPartitioned(true)

					first := r.requestOn(host2, 2, plainOpen(ino)).mustWait()
					faketime.Sleep(briefWait)
					second := r.requestOn(host3, 3, plainOpen(ino)).mustWait()
					faketime.Sleep(delay)
					r.log.EndSession(r.h.Status().Session)
					faketime.Sleep(shortJob)
					r.mustBeLate(host2, first.mustEnd(nil).l, wasHeld)
					host2.Release(first.l)
					faketime.Sleep(briefWait)
					r.mustBeLate(host3, second.mustEnd(nil).l, true)
				})
			})
		}
	}
}

// The cut is too short for the host to lose its leader or its lease.
func TestWaitOfACutOffHostIsLateOnlyIfAnotherHostUsedTheFile(t *testing.T) {
	lockOnly := func(r *rig, ino uint64) { r.h.Release(r.lock(ino, queue.PW, 1)) }
	for name, c := range map[string]struct {
		beforeCut, duringWait func(r *rig, ino uint64)
		isLate                bool
	}{
		"nobody":                    {},
		"a write before the cut":    {beforeCut: (*rig).writeUnderLock},
		"a lock":                    {duringWait: lockOnly, isLate: true},
		"a write, from cached lock": {beforeCut: lockOnly, duringWait: (*rig).writeUnderLock, isLate: true},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(r *rig) {
				host2, link := r.start(lockd.Config{Name: "host2"})
				ino := r.make("/a")
				if c.beforeCut != nil {
					c.beforeCut(r, ino)
				}
				faketime.Sleep(briefWait)

				link.SetPartitioned(true)
				open := r.requestOn(host2, 2, plainOpen(ino)).mustWait()
				faketime.Sleep(briefWait)
				if c.duringWait != nil {
					c.duringWait(r, ino)
				}
				faketime.Sleep(2 * time.Second)
				link.SetPartitioned(false)
				faketime.Sleep(longWait)
				r.mustBeLate(host2, open.mustEnd(nil).l, c.isLate)
			})
		})
	}
}

// writeUnderLock does on the first host what `: >FILE` does.
func (r *rig) writeUnderLock(ino uint64) {
	r.Helper()
	l := r.lock(ino, queue.PW, 1)
	_, err := r.h.Commit(nil, l, &statepb.Commit{Ino: ino, BaseGeneration: r.h.View().Node(ino).Generation, Change: &statepb.Commit_Whole{}})
	r.must(err)
	r.h.Release(l)
}

func TestReloadKeepsAGrantLate(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		former := r.request(2, plainOpen(ino)).mustWait()
		defer close(former.cancel)
		faketime.Sleep(briefWait)

		var open *pendingCall
		r.takeOver([]*lockd.Lock{holder}, func() { open = r.request(2, plainOpen(ino)) })
		r.h.Release(holder)
		synctest.Wait()
		l := open.mustEnd(nil).l
		r.mustBeLate(r.h, l, true)

		r.h.RefuseLateGrant(l)
		r.takeOver([]*lockd.Lock{l}, func() {})
		if got, want := r.h.LateGrantOf(l), (lockd.LateGrant{IsLate: true, RefusedMode: queue.PW}); got != want {
			r.Errorf("after the second reload: %+v, want %+v", got, want)
		}
	})
}
