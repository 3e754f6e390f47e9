package lockd_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestReaderGetsNoticesOfAnotherHost checks that a subscriber gets another host's lock notices in
// order, and that nothing is relayed while nobody is subscribed.
func TestReaderGetsNoticesOfAnotherHost(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		a, other := r.make("/d/a"), r.make("/other")
		dir := r.make("/d/")
		lock := func(h *lockd.Host, ino uint64, pid uint32) *lockd.Lock {
			l := new(lockd.Lock)
			if err := h.Lock(call(pid), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
				t.Fatal(err)
			}
			return l
		}
		host2.Release(lock(host2, a, 2))
		commands := host2.Status().Counters.Commands
		host2.Release(lock(host2, a, 2))
		if now := host2.Status().Counters.Commands; now != commands {
			t.Errorf("%d commands were proposed without a subscriber, want 0", now-commands)
		}

		s := r.h.Subscribe(notice.Filter{Ino: dir})
		r.h.AwaitWatches(call(1))
		synctest.Wait()
		l := lock(host2, a, 2)
		if err := host2.Convert(call(2), l, lockd.Request{Mode: queue.PR}); err != nil {
			t.Fatal(err)
		}
		w := r.request(3, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		host2.Release(lock(host2, other, 4))
		token := l.Token()
		host2.Release(l)
		w.mustEnd(nil)
		theirs := w.l.Token()
		r.h.Release(w.l)
		expect(t, lines(s),
			fmt.Sprintf("granted mode=EX by=host2:2 comm=commC path=/d/a token=%d", token),
			fmt.Sprintf("converted mode=PR by=host2:2 comm=commC path=/d/a token=%d", token),
			fmt.Sprintf("blocking mode=PR wanted=EX by=host1:3 comm=commD path=/d/a token=%d", token),
			fmt.Sprintf("released mode=PR by=host2:2 comm=commC path=/d/a token=%d", token),
			fmt.Sprintf("granted mode=EX by=host1:3 comm=commD path=/d/a token=%d", theirs),
			fmt.Sprintf("released mode=EX by=host1:3 comm=commD path=/d/a token=%d", theirs))
		s.Close()
		synctest.Wait()
		host2.Release(lock(host2, a, 2))
		commands = host2.Status().Counters.Commands
		host2.Release(lock(host2, a, 2))
		if now := host2.Status().Counters.Commands; now != commands {
			t.Errorf("%d commands were proposed after the subscription was closed, want 0", now-commands)
		}
	})
}

// TestNoticesNameProcesses checks that notices identify the process rather than the requesting
// thread, even after that thread has exited.
func TestNoticesNameProcesses(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		r.procs.set(func(p *processes) { p.of[12], p.of[13] = 2, 3 })
		a := r.make("/a")
		here, there := r.h.Subscribe(notice.Filter{Ino: a}), host2.Subscribe(notice.Filter{Ino: a})
		defer here.Close()
		defer there.Close()
		host2.AwaitWatches(call(1))
		synctest.Wait()
		var l lockd.Lock
		if err := host2.Lock(call(12), &l, lockd.Request{Ino: a, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		w := r.request(13, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		r.procs.set(func(p *processes) { p.gone[12] = true })
		token := l.Token()
		host2.Release(&l)
		w.mustEnd(nil)
		for _, s := range []*notice.Subscription{here, there} {
			expect(t, lines(s),
				fmt.Sprintf("granted mode=EX by=host2:2 comm=commC path=/a token=%d", token),
				fmt.Sprintf("blocking mode=EX wanted=EX by=host1:3 comm=commD path=/a token=%d", token),
				fmt.Sprintf("released mode=EX by=host2:2 comm=commC path=/a token=%d", token),
				fmt.Sprintf("granted mode=EX by=host1:3 comm=commD path=/a token=%d", w.l.Token()))
		}
	})
}

// TestWatchInTheOrderOfTheLog checks that every subscriber sees a release before the next grant,
// even across hosts.
func TestWatchInTheOrderOfTheLog(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts := []*lockd.Host{r.h}
		for i := range 2 {
			h, _ := r.start(lockd.Config{Name: fmt.Sprintf("host%d", i+2)})
			hosts = append(hosts, h)
		}
		ino := r.make("/a")
		var streams []*notice.Subscription
		for _, h := range hosts {
			streams = append(streams, h.Subscribe(notice.Filter{Ino: ino}))
		}
		synctest.Wait()
		const each = 20
		done := make(chan error)
		for i, h := range hosts {
			for p := range each {
				go func() {
					var l lockd.Lock
					err := h.Lock(call(uint32(100*i+p+1)), &l, lockd.Request{Ino: ino, Mode: queue.EX})
					h.Release(&l)
					done <- err
				}()
			}
		}
		for range each * len(hosts) {
			if err := <-done; err != nil {
				t.Error(err)
			}
		}
		for i, s := range streams {
			holder, granted := "", 0
			for line := range strings.Lines(lines(s)) {
				f := strings.Fields(line)
				switch {
				case f[0] == "granted" && holder == "":
					holder = f[2]
					granted++
				case f[0] == "released" && holder == f[2]:
					holder = ""
				case f[0] != "blocking":
					t.Errorf("host%d got an out-of-order notice while %q held the lock: %s", i+1, holder, line)
				}
			}
			if granted != each*len(hosts) || holder != "" {
				t.Errorf("host%d saw %d grants, want %d; %q has it", i+1, granted, each*len(hosts), holder)
			}
		}
	})
}

// TestDroppedRemoteNoticesAreCounted checks that overflow notices account for every notice that a
// partitioned host had to drop.
func TestDroppedRemoteNoticesAreCounted(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, m2 := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		warm := new(lockd.Lock)
		r.must(host2.Lock(call(2), warm, lockd.Request{Ino: ino, Mode: queue.EX}))
		host2.Release(warm)
		s := r.h.Subscribe(notice.Filter{Limit: 1 << 20})
		synctest.Wait()
		m2.SetPartitioned(true)
		const times = 5000
		for range times {
			r.must(host2.Lock(call(2), warm, lockd.Request{Ino: ino, Mode: queue.EX}))
			host2.Release(warm)
		}
		m2.SetPartitioned(false)
		faketime.Sleep(2 * time.Second)
		got := lines(s)
		told, dropped := 0, 0
		for line := range strings.Lines(got) {
			if n := 0; strings.HasPrefix(line, "overflow") {
				if _, err := fmt.Sscanf(line, "overflow by=host2 n=%d", &n); err != nil {
					t.Fatal(err)
				}
				dropped += n
			} else {
				told++
			}
		}
		if told+dropped != 2*times || dropped == 0 {
			t.Errorf("%d notices were delivered and %d dropped, want some dropped and %d in total", told, dropped, 2*times)
		}
	})
}

// TestWatchEndOfSession checks that when a session expires, the other hosts announce the release of
// its locks.
func TestWatchEndOfSession(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, m2 := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		s := r.h.Subscribe(notice.Filter{})
		synctest.Wait()
		var l lockd.Lock
		r.must(host2.Lock(call(2), &l, lockd.Request{Ino: ino, Mode: queue.EX}))
		token := l.Token()
		faketime.Sleep(time.Second) // until it is reported
		m2.SetPartitioned(true)
		m2.SetDeliveryPaused(true)
		lines(s)
		r.log.EndSession(host2.Session())
		expect(t, lines(s), "host-left by=host2 reason=expired",
			fmt.Sprintf("released mode=EX by=host2:2 comm=commC path=/a token=%d reason=expired", token), "invalid by=host2 path=/a")
		m2.SetPartitioned(false)
		m2.SetDeliveryPaused(false)
		faketime.Sleep(2 * time.Second)
		if got := lines(s); !strings.HasPrefix(got, "host-joined by=host2") || strings.Contains(got, "lost") {
			t.Errorf("notices after the partition, want host-joined first and no loss:\n%s", got)
		}
	})
}

// TestClosingDuplicateSessionSendsNoHostLeft opens a second session for a host and then closes it.
// The host still has its first session, so no notice may say that it has left.
func TestClosingDuplicateSessionSendsNoHostLeft(t *testing.T) {
	bubble(t, func(r *rig) {
		s := r.h.Subscribe(notice.Filter{})
		for i, op := range []*statepb.Command{
			{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "host1", Nonce: 77}}},
			{Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{Reason: statepb.EndReason_LEAVE}}},
		} {
			if end := op.GetEndSession(); end != nil {
				for x := range r.h.View().Sessions() {
					end.Session = x.ID // the last one
				}
			}
			r.m.Propose(state.EncodeEntry([]*statepb.Command{op}), func(error) {})
			synctest.Wait()
			want := []string{"host-joined by=host1"}
			expect(t, lines(s), want[min(i, 1):]...)
		}
		if n := r.h.Session(); n == 0 {
			t.Error("the host lost its session")
		}
	})
}

// TestDuplicateSessionsCauseOneHostJoined opens several sessions for the same daemon instance, as
// retries can after a network failure. Subscribers must get only one host-joined notice for that
// instance. A session from a new instance must cause another notice.
func TestDuplicateSessionsCauseOneHostJoined(t *testing.T) {
	bubble(t, func(r *rig) {
		s := r.h.Subscribe(notice.Filter{})
		open := func(nonce uint64) {
			r.m.Propose(state.EncodeEntry([]*statepb.Command{{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "host2", Nonce: nonce}}}}), func(error) {})
			synctest.Wait()
		}
		for attempt := range uint64(3) {
			open(7<<32 | attempt)
		}
		expect(t, lines(s), "host-joined by=host2")
		open(8<<32 | 1)
		expect(t, lines(s), "host-joined by=host2")
	})
}

// TestWatchesAreRepeatedInANewSession checks that a host registers its watches again after losing
// its session, and tells its subscribers that they may have missed notices.
func TestWatchesAreRepeatedInANewSession(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		s := r.h.Subscribe(notice.Filter{Ino: ino})
		synctest.Wait()
		r.log.EndSession(r.h.Session())
		faketime.Sleep(2 * time.Second)
		expect(t, lines(s), "jeopardy by=host1", "overflow", "safe by=host1")
		var l lockd.Lock
		r.must(host2.Lock(call(2), &l, lockd.Request{Ino: ino, Mode: queue.EX}))
		if got := lines(s); !strings.HasPrefix(got, "granted mode=EX by=host2:2") {
			t.Errorf("want the notice of host2's grant, got\n%s", got)
		}
	})
}

// A local lock blocks two requests from another host. The lock is then converted to a weaker mode,
// which blocks only the second request. Its holder must still be notified that it blocks that
// request.
func TestConvertedLockHearsOfWaiterBehindAnother(t *testing.T) {
	for _, wanted := range []string{"/d/a", "/d"} {
		bubble(t, func(r *rig) {
			host2, _ := r.start(lockd.Config{Name: "host2"})
			ino, rec := r.make("/d/a"), &recorder{}
			at := map[string]uint64{"/d/a": ino, "/d": r.h.View().Node(ino).Parent}[wanted]
			l, other := &lockd.Lock{Listener: rec}, &lockd.Lock{}
			r.must(r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.CW}))
			r.must(r.h.Lock(call(2), other, lockd.Request{Ino: ino, Mode: queue.CW}))
			first := r.requestOn(host2, 3, lockd.Request{Ino: at, Mode: queue.PR}).mustWait()
			second := r.requestOn(host2, 4, lockd.Request{Ino: at, Mode: queue.EX}).mustWait()
			faketime.Sleep(time.Second)
			rec.take()
			r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.CR}))
			faketime.Sleep(time.Second)
			if got := rec.kinds(); got != "blocking:EX" || !r.h.IsBlocking(l) {
				t.Errorf("%s: notices = %q, IsBlocking = %v; want \"blocking:EX\" and true", wanted, got, r.h.IsBlocking(l))
			}
			for _, a := range []*pendingCall{second, first} {
				close(a.cancel)
				a.mustEnd(lockd.ErrInterrupted)
			}
		})
	}
}

// The posix mount view can rename a directory with locks below it, but not one that is itself
// locked.
func TestLockedDirectoryKeepsItsName(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		file := r.make("/d/a")
		dir := r.h.View().Node(file).Parent
		rename := func(h *lockd.Host) error {
			_, err := h.Rename(call(9), &statepb.Rename{Parent: state.Root, Name: []byte("d"), NewParent: state.Root, NewName: []byte("e"), Posix: true})
			return err
		}
		l := &lockd.Lock{}
		for _, mode := range []queue.Mode{queue.PR, queue.EX} {
			r.must(r.h.Lock(call(1), l, lockd.Request{Ino: dir, Mode: mode}))
			if here, there := rename(r.h), rename(host2); here != lockd.ErrBusy || there != lockd.ErrBusy {
				t.Errorf("renaming a directory locked in %v = %v on the holder's host and %v on another, want ErrBusy", mode, here, there)
			}
			r.h.Release(l)
		}
		// EX on the directory is still cached.
		r.must(r.h.Lock(call(1), l, lockd.Request{Ino: file, Mode: queue.EX}))
		r.must(rename(host2))
		renameFile := &statepb.Rename{Parent: dir, Name: []byte("a"), NewParent: dir, NewName: []byte("b"), Posix: true}
		if _, err := host2.Rename(call(9), renameFile); err != lockd.ErrBusy {
			t.Errorf("renaming a file locked without OutlivesName = %v, want ErrBusy", err)
		}
		r.h.Release(l)
		r.must(r.h.Lock(call(1), &lockd.Lock{OutlivesName: true}, lockd.Request{Ino: file, Mode: queue.EX}))
		_, err := host2.Rename(call(9), renameFile)
		r.must(err)
	})
}

// TestBlockingNoticeForQueuedRemoteRequest checks that a holder is notified when another host
// requests a new mode, even if that request is not first in the queue.
func TestBlockingNoticeForQueuedRemoteRequest(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		host3, _ := r.start(lockd.Config{Name: "host3"})
		ino := r.make("/a")
		s := r.h.Subscribe(notice.Filter{Ino: ino})
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		r.must(r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}))
		lines(s)
		ask := func(h *lockd.Host, pid uint32, mode queue.Mode) *pendingCall {
			a := r.requestOn(h, pid, lockd.Request{Ino: ino, Mode: mode}).mustWait()
			faketime.Sleep(200 * time.Millisecond) // until it is reported
			return a
		}
		all := []*pendingCall{ask(host2, 2, queue.EX), ask(host3, 3, queue.PR), ask(host2, 4, queue.PR), ask(host3, 5, queue.EX)}
		if got := rec.kinds(); got != "blocking:EX blocking:PR" {
			t.Errorf("notices = %q, want \"blocking:EX blocking:PR\"", got)
		}
		want := ""
		for _, by := range []string{"EX by=host2:2 comm=commC", "PR by=host3:3 comm=commD", "PR by=host2:4 comm=commE", "EX by=host3:5 comm=commF"} {
			want += fmt.Sprintf("blocking mode=EX wanted=%s path=/a token=%d\n", by, l.Token())
		}
		if got := lines(s); got != want {
			t.Errorf("got\n%swant\n%s", got, want)
		}
		for _, a := range all {
			close(a.cancel)
			a.mustEnd(lockd.ErrInterrupted)
		}
		faketime.Sleep(time.Second)
		rec.take() // discard the notices caused by withdrawing the requests one by one
		all = []*pendingCall{ask(host3, 6, queue.EX)}
		if got := rec.kinds(); got != "blocking:EX" {
			t.Errorf("notices for a new request = %q, want \"blocking:EX\"", got)
		}
		// A try-lock never waits, so it causes no notice.
		close(all[0].cancel)
		all[0].mustEnd(lockd.ErrInterrupted)
		r.requestOn(host2, 7, lockd.Request{Ino: ino, Mode: queue.CW, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		if got := rec.kinds(); got != "" {
			t.Errorf("notices for a try-lock = %q, want none", got)
		}
	})
}

// TestMoveIntoHiddenDirectoryLooksLikeRemoval moves a node into and out of a directory that is
// hidden from a subscriber. The subscriber must see the first move as a removal, and the second as
// a creation.
func TestMoveIntoHiddenDirectoryLooksLikeRemoval(t *testing.T) {
	bubble(t, func(r *rig) {
		r.make("/secret/")
		secret := r.make("/secret/")
		r.make("/a")
		s := r.h.Subscribe(notice.Filter{IsVisible: func(_ notice.Kind, _ uint64, dirs []*state.Node) bool {
			for _, d := range dirs {
				if d.Ino == secret {
					return false
				}
			}
			return len(dirs) > 0
		}})
		rename := func(from uint64, name string, to uint64, newName string) {
			if _, err := r.h.Rename(nil, moved(from, name, to, newName)); err != nil {
				t.Fatal(err)
			}
		}
		rename(state.Root, "a", secret, "b")
		rename(secret, "b", secret, "c")
		rename(secret, "c", state.Root, "d")
		rename(state.Root, "d", state.Root, "e")
		expect(t, lines(s), "removed by=host1 path=/a", "created by=host1 path=/d", "renamed by=host1 path=/d to=/e")
	})
}

func moved(from uint64, name string, to uint64, newName string) *statepb.Rename {
	return &statepb.Rename{Parent: from, Name: []byte(name), NewParent: to, NewName: []byte(newName)}
}
