package lockd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// publishWithSkew commits a value as if the host's clock were off by skew.
func (r *rig) publishWithSkew(h *lockd.Host, l *lockd.Lock, skew time.Duration) {
	r.Helper()
	_, err := h.Commit(nil, l, &statepb.Commit{
		Ino: l.Ino(), BaseGeneration: h.View().Node(l.Ino()).Generation, Mtime: new(time.Now().Add(skew).UnixNano()),
		Change: &statepb.Commit_Whole{Whole: []byte("address")},
	})
	r.must(err)
}

func findAuthor(h *lockd.Host, ino uint64, isSync bool) (token uint64, holders []*lockd.LockInfo) {
	shown := h.ShownWriter(ino)
	h.AskForHolders(nil, ino)
	v := h.View()
	for _, l := range h.Locks(ino) {
		holders = append(holders, &l)
	}
	return h.FindAuthor(nil, v, v.Node(ino), holders, shown, isSync)
}

// mustFindAuthor checks that each host lists only the given writer, and whether as the author.
func (r *rig) mustFindAuthor(writer *lockd.Lock, want bool, hosts ...*lockd.Host) {
	r.Helper()
	synctest.Wait()
	for _, h := range hosts {
		token, holders := findAuthor(h, writer.Ino(), true)
		if len(holders) != 1 || holders[0].Token != writer.Token() {
			r.Fatalf("%s lists %d holders, want only the one with token %d", h.Name(), len(holders), writer.Token())
		}
		if got := token == writer.Token(); got != want {
			r.Errorf("on %s, the writer is the author = %v, want %v", h.Name(), got, want)
		}
	}
}

func TestAuthorDoesNotDependOnClocks(t *testing.T) {
	bubble(t, func(r *rig) {
		observer, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		for _, skew := range []time.Duration{time.Hour, -time.Hour, 0} {
			l := r.lock(ino, queue.EX, 1) // the observer still has the predecessor's report
			r.publishWithSkew(r.h, l, skew)
			r.mustFindAuthor(l, true, r.h, observer)
			r.h.Release(l)

			l = r.lock(ino, queue.EX, 2)
			faketime.Sleep(2 * time.Second)
			r.mustFindAuthor(l, false, r.h, observer)
			r.h.Release(l)
		}
	})
}

func TestAuthorLastsAsLongAsItsToken(t *testing.T) {
	bubble(t, func(r *rig) {
		observer, _ := r.start(lockd.Config{Name: "host2"})
		l := r.lock(r.make("/a"), queue.EX, 1)
		r.publishWithSkew(r.h, l, 0)
		for _, mode := range []queue.Mode{queue.PW, queue.PR} {
			faketime.Sleep(time.Second)
			r.must(r.h.Convert(call(1), l, lockd.Request{Mode: mode}))
			r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.EX}))
			faketime.Sleep(time.Second)
			r.mustFindAuthor(l, mode == queue.PW, r.h, observer)
		}
	})
}

func TestLaggingObserverDoesNotCreditAnOlderValue(t *testing.T) {
	bubble(t, func(r *rig) {
		observer, link := r.start(lockd.Config{Name: "host2"})
		r.h.Release(r.lock(r.make("/a"), queue.EX, 1)) // a lock that is used only once is not cached
		l := r.lock(r.make("/a"), queue.EX, 1)
		r.publishWithSkew(r.h, l, time.Hour)
		r.h.Release(l)
		synctest.Wait()

		link.SetDeliveryPaused(true)
		l = r.lock(l.Ino(), queue.EX, 2)
		r.publishWithSkew(r.h, l, 0)
		r.mustFindAuthor(l, false, observer)
		link.SetDeliveryPaused(false)
		r.mustFindAuthor(l, true, observer)
	})
}

// The writer's host applies the commit together with a later entry, which the observer lacks.
func TestAuthorDoesNotDependOnBatches(t *testing.T) {
	bubble(t, func(r *rig) {
		writer, writerLink := r.start(lockd.Config{Name: "host2"})
		observer, observerLink := r.start(lockd.Config{Name: "host3"})
		l := r.requestOn(writer, 1, lockd.Request{Ino: r.make("/a"), Mode: queue.EX}).mustEnd(nil).l
		faketime.Sleep(time.Second)

		writerLink.SetDeliveryPaused(true)
		go r.publishWithSkew(writer, l, 0)
		synctest.Wait()
		observerLink.SetDeliveryPaused(true)
		r.make("/later")
		synctest.Wait()
		writerLink.BatchPendingEntries()
		writerLink.SetDeliveryPaused(false)

		r.mustFindAuthor(l, true, observer)
		observerLink.SetDeliveryPaused(false)
		r.mustFindAuthor(l, true, observer)
	})
}

func TestAuthorSurvivesAReloadOfItsHost(t *testing.T) {
	bubble(t, func(r *rig) {
		observer, _ := r.start(lockd.Config{Name: "host2"})
		author, predecessor := r.lock(r.make("/a"), queue.EX, 1), r.lock(r.make("/b"), queue.EX, 2)
		r.publishWithSkew(r.h, author, -time.Hour)
		r.publishWithSkew(r.h, predecessor, time.Hour)
		r.h.Release(predecessor)
		successor := r.lock(predecessor.Ino(), queue.EX, 3)

		r.takeOver([]*lockd.Lock{author, successor}, func() {})
		r.mustFindAuthor(author, true, r.h, observer)
		r.mustFindAuthor(successor, false, r.h, observer)
	})
}

func TestUnreachableWriterIsTheAuthorOnlyIfThatWasKnown(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, link := r.start(lockd.Config{Name: "host2"})
		known := r.requestOn(host2, 1, lockd.Request{Ino: r.make("/a"), Mode: queue.EX}).mustEnd(nil).l
		unknown := r.requestOn(host2, 2, lockd.Request{Ino: r.make("/b"), Mode: queue.EX}).mustEnd(nil).l
		r.publishWithSkew(host2, known, 0)
		r.publishWithSkew(host2, unknown, 0)
		faketime.Sleep(time.Second)
		r.mustFindAuthor(known, true, r.h)

		link.SetPartitioned(true)
		r.takeOver(nil, func() {})
		r.mustFindAuthor(known, true, r.h)
		r.mustFindAuthor(unknown, false, r.h)
		link.SetPartitioned(false)
		faketime.Sleep(time.Second)
		r.mustFindAuthor(unknown, true, r.h)
	})
}

func TestLateAnswerOfAWriterServesTheNextCaller(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, link := r.start(lockd.Config{Name: "host2"})
		l := r.requestOn(host2, 1, lockd.Request{Ino: r.make("/a"), Mode: queue.EX}).mustEnd(nil).l
		r.publishWithSkew(host2, l, 0)
		faketime.Sleep(time.Second)

		link.SetDeliveryPaused(true)
		r.make("/b") // host2 cannot answer until it has this entry
		r.mustFindAuthor(l, false, r.h)
		link.SetDeliveryPaused(false)
		synctest.Wait()
		r.mustFindAuthor(l, true, r.h)
	})
}

func TestOnlyASyncCallerAsksAKnownAuthorAgain(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, link := r.start(lockd.Config{Name: "host2"})
		l := r.requestOn(host2, 1, lockd.Request{Ino: r.make("/a"), Mode: queue.EX}).mustEnd(nil).l
		r.publishWithSkew(host2, l, 0)
		faketime.Sleep(time.Second)
		r.mustFindAuthor(l, true, r.h)

		r.publishWithSkew(host2, l, 0)
		synctest.Wait()
		link.SetPartitioned(true)
		if token, _ := findAuthor(r.h, l.Ino(), false); token != l.Token() {
			r.Errorf("the author's token is %d, want %d", token, l.Token())
		}
		r.mustFindAuthor(l, false, r.h)
		link.SetPartitioned(false)
	})
}
