package lockd_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// mustListHolders checks which processes the rig's host lists for a resource, without asking.
func (r *rig) mustListHolders(ino uint64, want ...uint32) {
	r.Helper()
	synctest.Wait()
	var got []uint32
	for _, l := range r.h.Locks(ino) {
		got = append(got, l.Tgid)
	}
	if !slices.Equal(got, want) {
		r.Errorf("holders = %v, want %v", got, want)
	}
}

func TestQuestionFindsAnUnreportedHolder(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		for pid := uint32(1); pid <= 3; pid++ {
			l := r.requestOn(host2, pid, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
			r.mustListHolders(ino)
			r.h.AskForHolders(nil, ino)
			r.mustListHolders(ino, pid)
			host2.Release(l)
			r.h.AskForHolders(nil, ino)
			r.mustListHolders(ino)
		}

		l := r.requestOn(host2, 4, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
		r.h.AskForHolders(nil, ino)
		r.must(r.h.Revoke(nil, &r.h.Locks(ino)[0], "test"))
		if host2.CheckLock(l) == nil {
			r.Error("the unreported lock has survived its revocation")
		}
		if reports := host2.Status().Counters.Reports; reports != 0 {
			r.Errorf("the questions have caused %d reports, want none", reports)
		}
	})
}

// A revoked lock excludes others during its grace period, even if it is too young to be reported.
func TestQuestionFindsAnUnreportedHolderThatMustStop(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		l := r.requestOn(host2, 1, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
		r.must(host2.SetGrace(l, time.Second))
		r.must(host2.Revoke(nil, &host2.Locks(ino)[0], "test"))
		r.mustListHolders(ino)
		r.h.AskForHolders(nil, ino)
		r.mustListHolders(ino, 1)

		faketime.Sleep(200 * time.Millisecond) // the report arrives
		r.mustListHolders(ino, 1)

		host2.Release(l)
		faketime.Sleep(200 * time.Millisecond) // the report is withdrawn
		r.h.AskForHolders(nil, ino)
		r.mustListHolders(ino)
	})
}

func TestAnswerGivesWayToTheState(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		first := r.requestOn(host2, 1, lockd.Request{Ino: ino, Mode: queue.PR}).mustEnd(nil).l
		second := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.PR}).mustEnd(nil).l
		r.h.AskForHolders(nil, ino)
		r.mustListHolders(ino, 1, 2)
		faketime.Sleep(200 * time.Millisecond) // the reports arrive
		r.mustListHolders(ino, 1, 2)

		host2.Release(first)
		host2.Release(second)
		r.lock(ino, queue.EX, 3)
		r.mustListHolders(ino, 3)
	})
}

func TestSilentHostIsLeftAloneForAWhile(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, m2 := r.start(lockd.Config{Name: "host2"})
		a, b := r.make("/a"), r.make("/b")
		r.requestOn(host2, 1, lockd.Request{Ino: a, Mode: queue.EX}).mustEnd(nil)
		m2.SetPartitioned(true)
		r.h.AskForHolders(nil, a)
		m2.SetPartitioned(false)
		r.h.AskForHolders(nil, a)
		r.mustListHolders(a)

		faketime.Sleep(6 * time.Second)
		r.requestOn(host2, 2, lockd.Request{Ino: b, Mode: queue.EX}).mustEnd(nil)
		r.h.AskForHolders(nil, b)
		r.mustListHolders(b, 2)
	})
}
