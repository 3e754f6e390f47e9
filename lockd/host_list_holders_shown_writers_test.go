package lockd_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// mustShowTokens checks the tokens of the holders that the rig's host shows in a status.
func (r *rig) mustShowTokens(ino uint64, want ...uint64) {
	r.Helper()
	synctest.Wait()
	_, holders := findAuthor(r.h, ino, true)
	var got []uint64
	for _, l := range holders {
		if l.Mode != queue.None {
			got = append(got, l.Token)
		}
	}
	if !slices.Equal(got, want) {
		r.Fatalf("the status shows the tokens %v, want %v", got, want)
	}
}

// A handover is a key whose first leader, on host2, has been reported and shown on the rig's host.
type handover struct {
	*rig
	host2 *lockd.Host
	link  *lockdtest.Link
	ino   uint64
	first *lockd.Lock
}

// onHandovers runs a test with and without a value, because only a value makes a status ask for its
// author.
func onHandovers(t *testing.T, test func(h handover)) {
	for name, hasValue := range map[string]bool{"with a value": true, "without a value": false} {
		t.Run(name, func(t *testing.T) {
			bubbleWith(t, lockd.Config{SessionTTL: time.Hour}, func(r *rig) {
				h := handover{rig: r, ino: r.make("/a")}
				h.host2, h.link = r.start(lockd.Config{Name: "host2", SessionTTL: time.Hour})
				h.first = h.requestOnHost2(1).mustEnd(nil).l
				if hasValue {
					r.publishWithSkew(h.host2, h.first, 0)
				}
				faketime.Sleep(time.Second)
				r.mustShowTokens(h.ino, h.first.Token())
				test(h)
			})
		})
	}
}

func (h handover) requestOnHost2(pid uint32) *pendingCall {
	return h.requestOn(h.host2, pid, lockd.Request{Ino: h.ino, Mode: queue.EX})
}

// passToThisHost lets the rig's host lead, and then stalls host2. By then, host2 has requested the
// lock again, but has not withdrawn the first leader's report.
func (h handover) passToThisHost() (second *lockd.Lock, third *pendingCall) {
	request := h.requestOn(h.h, 2, lockd.Request{Ino: h.ino, Mode: queue.EX})
	faketime.Sleep(time.Second)
	third = h.requestOnHost2(3)
	faketime.Sleep(time.Second)
	h.host2.Release(h.first)
	second = request.mustEnd(nil).l
	h.stallHost2()
	return second, third
}

func (h handover) stallHost2() {
	synctest.Wait()
	h.link.SetPartitioned(true)
	h.link.SetDeliveryPaused(true)
}

func (h handover) resumeHost2() {
	h.link.SetPartitioned(false)
	h.link.SetDeliveryPaused(false)
	faketime.Sleep(10 * time.Second)
}

// mustHaveLeftoverReport checks that the first leader's report looks current.
func (h handover) mustHaveLeftoverReport(token uint64) {
	h.Helper()
	synctest.Wait()
	if !slices.ContainsFunc(h.h.Locks(h.ino), func(l lockd.LockInfo) bool { return l.Token == token }) {
		h.Fatal("the stalled host has left no report of its former leader")
	}
}

func TestStatusDoesNotReturnToTheLeaderOfAStalledHost(t *testing.T) {
	onHandovers(t, func(h handover) {
		firstToken := h.first.Token()
		second, third := h.passToThisHost()
		h.mustShowTokens(h.ino, second.Token())
		h.h.Release(second)
		h.mustHaveLeftoverReport(firstToken)
		h.mustShowTokens(h.ino)

		// Neither a reload nor a long time without a question makes this host forget.
		h.takeOverWithTTL(time.Hour, nil, func() {})
		faketime.Sleep(3 * time.Minute)
		h.mustShowTokens(h.make("/b"))
		h.mustHaveLeftoverReport(firstToken)
		h.mustShowTokens(h.ino)

		h.resumeHost2()
		h.mustShowTokens(h.ino, third.mustEnd(nil).l.Token())
	})
}

func TestStatusDoesNotReturnToALeaderWhoseEndItHasShown(t *testing.T) {
	onHandovers(t, func(h handover) {
		firstToken := h.first.Token()
		second, third := h.passToThisHost()
		h.must(h.h.Convert(call(2), second, lockd.Request{Mode: queue.PR}))
		h.mustShowTokens(h.ino, second.Token()) // a reader is no leader
		h.h.Release(second)
		h.mustHaveLeftoverReport(firstToken)
		h.mustShowTokens(h.ino)

		h.resumeHost2()
		third.mustEnd(nil)
	})
}

func TestStatusKeepsASuccessorThatItsStalledHostHasNotReported(t *testing.T) {
	onHandovers(t, func(h handover) {
		firstToken := h.first.Token()
		request := h.requestOnHost2(2)
		h.host2.Release(h.first)
		second := request.mustEnd(nil).l
		h.publishWithSkew(h.host2, second, 0)
		h.mustShowTokens(h.ino, second.Token())

		h.stallHost2()
		faketime.Sleep(2 * time.Second)
		h.mustHaveLeftoverReport(firstToken)
		h.mustFindAuthor(second, true, h.h)
		h.resumeHost2()
	})
}

func TestStatusShowsALeaderAgainThatItHasMissed(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, link := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		l := r.requestOn(host2, 1, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
		r.mustShowTokens(ino, l.Token())
		link.SetPartitioned(true) // before the lock is reported
		r.mustShowTokens(ino)

		link.SetPartitioned(false)
		faketime.Sleep(2 * time.Second)
		r.mustShowTokens(ino, l.Token())
		link.SetPartitioned(true)
		r.mustShowTokens(ino, l.Token())
		link.SetPartitioned(false)
	})
}
