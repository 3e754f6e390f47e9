package lockd_test

import (
	"fmt"
	"slices"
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

// lines drains a subscription and returns its notices as text, one per line.
func lines(s *notice.Subscription) string {
	synctest.Wait()
	var b strings.Builder
	for {
		n, ok := s.Next()
		if !ok {
			return b.String()
		}
		b.WriteString(n.String() + "\n")
	}
}

func expect(t *testing.T, got string, want ...string) {
	t.Helper()
	if want := strings.Join(append(want, ""), "\n"); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
}

// TestEventStream checks the text of the notices about locks, values, the tree and hosts.
func TestEventStream(t *testing.T) {
	bubble(t, func(r *rig) {
		all := r.h.Subscribe(notice.Filter{})
		defer all.Close()
		file, dir := r.make("/db/orders"), r.make("/db/")
		expect(t, lines(all), "created by=host1 path=/db dir=1", "created by=host1 path=/db/orders")
		inDir := r.h.Subscribe(notice.Filter{Ino: dir})
		defer inDir.Close()
		other := r.make("/other")
		lines(all)

		l := r.lock(file, queue.EX, 1)
		token := l.Token()
		a := r.request(2, lockd.Request{Ino: file, Mode: queue.PR}).mustWait()
		granted := fmt.Sprintf("granted mode=EX by=host1:1 comm=commB path=/db/orders token=%d", token)
		blocking := fmt.Sprintf("blocking mode=EX wanted=PR by=host1:2 comm=commC path=/db/orders token=%d", token)
		expect(t, lines(all), granted, blocking)
		expect(t, lines(inDir), granted, blocking)

		if _, err := r.h.Commit(nil, l, &statepb.Commit{Ino: file, Change: &statepb.Commit_Whole{Whole: []byte("v")}}); err != nil {
			t.Fatal(err)
		}
		r.must(r.h.Invalidate(nil, l, file))
		expect(t, lines(inDir), "value by=host1 path=/db/orders generation=1", "invalid by=host1 path=/db/orders")

		r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.NL}))
		a.mustEnd(nil)
		r.h.Release(a.l)
		r.h.Release(l)
		expect(t, lines(inDir),
			fmt.Sprintf("converted mode=NL by=host1:1 comm=commB path=/db/orders token=%d", token),
			fmt.Sprintf("granted mode=PR by=host1:2 comm=commC path=/db/orders token=%d", token),
			fmt.Sprintf("released mode=PR by=host1:2 comm=commC path=/db/orders token=%d", token),
			fmt.Sprintf("released mode=NL by=host1:1 comm=commB path=/db/orders token=%d", token))

		if _, err := r.h.Rename(nil, &statepb.Rename{Parent: dir, Name: []byte("orders"), NewParent: state.Root, NewName: []byte("moved out")}); err != nil {
			t.Fatal(err)
		}
		expect(t, lines(inDir), `renamed by=host1 path=/db/orders to=/moved\040out`)
		lines(all)
		if _, err := r.h.Remove(nil, &statepb.Remove{Parent: state.Root, Name: []byte("other")}); err != nil {
			t.Fatal(err)
		}
		expect(t, lines(all), "removed by=host1 path=/other")
		expect(t, lines(inDir))
		_ = other

		r.h.SetLeader("host1")
		r.h.SetLeader("host1")
		r.h.SetLeader("")
		host2, _ := r.start(lockd.Config{Name: "host2"})
		host2.Close()
		synctest.Wait()
		expect(t, lines(all), "leader by=host1", "leader", "host-joined by=host2", "host-left by=host2 reason=leave")

		r.m.SetDeliveryPaused(true)
		faketime.Sleep(6 * time.Second)
		r.m.SetDeliveryPaused(false)
		expect(t, lines(all), "jeopardy by=host1", "safe by=host1")
		expect(t, lines(inDir), "jeopardy by=host1", "safe by=host1")
	})
}

// TestDeadlockAndLossNotices checks the notices that subscribers get for a deadlock and for a lost
// session.
func TestDeadlockAndLossNotices(t *testing.T) {
	bubble(t, func(r *rig) {
		first, second := r.twoShared()
		s := r.h.Subscribe(notice.Filter{Path: "/a"})
		defer s.Close()
		r.converting(first, 1, queue.EX, 0).mustWait()
		r.converting(second, 2, queue.EX, 0).mustEnd(lockd.ErrDeadlock)
		got := lines(s)
		if !strings.Contains(got, "deadlock mode=PR wanted=EX by=host1:2 comm=commC path=/a") || strings.Count(got, "deadlock ") != 1 {
			t.Errorf("want one deadlock notice for process 2, got\n%s", got)
		}
		r.log.EndSession(r.h.Session())
		if got := lines(s); strings.Count(got, "lost mode=PR") != 2 || !strings.Contains(got, "reason=") {
			t.Errorf("want two lost notices with a reason, got\n%s", got)
		}
	})
}

func TestFilters(t *testing.T) {
	bubble(t, func(r *rig) {
		r.make("/db/")
		sub := map[string]*notice.Subscription{
			"/":    r.h.Subscribe(notice.Filter{Path: "/"}),
			"/db":  r.h.Subscribe(notice.Filter{Path: "/db"}),
			"/db/": r.h.Subscribe(notice.Filter{Path: "/db/"}),
			"/d":   r.h.Subscribe(notice.Filter{Path: "/d"}),
			"none": r.h.Subscribe(notice.Filter{IsVisible: func(notice.Kind, uint64, []*state.Node) bool { return false }}),
		}
		r.make("/db/x")
		r.make("/dbx")
		for name, want := range map[string]int{"/": 2, "/db": 1, "/db/": 1, "/d": 0, "none": 0} {
			if got := strings.Count(lines(sub[name]), "\n"); got != want {
				t.Errorf("filter %s: %d notices, want %d", name, got, want)
			}
			sub[name].Close()
		}
	})
}

// TestOverflow checks that a slow reader loses the oldest notices, and is told how many it lost.
func TestOverflow(t *testing.T) {
	bubble(t, func(r *rig) {
		wakes := 0
		s := r.h.Subscribe(notice.Filter{Limit: 3, Wake: func() { wakes++ }})
		for i := range 10 {
			r.make(fmt.Sprintf("/f%d", i))
		}
		expect(t, lines(s), "overflow n=7", "created by=host1 path=/f7", "created by=host1 path=/f8", "created by=host1 path=/f9")
		r.make("/g")
		r.make("/h")
		expect(t, lines(s), "created by=host1 path=/g", "created by=host1 path=/h")
		if wakes != 2 {
			t.Errorf("the subscriber was woken %d times, want 2", wakes)
		}
		s.Close()
		s.Close()
		r.make("/i")
		expect(t, lines(s))
	})
}

func TestSubscriptionWait(t *testing.T) {
	bubble(t, func(r *rig) {
		s := r.h.Subscribe(notice.Filter{})
		wait := func() *pendingCall {
			return r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error { return s.Wait(c) })
		}
		a := wait().mustWait()
		r.make("/a")
		a.mustEnd(nil)
		wait().mustEnd(nil) // the notice is still unread
		lines(s)
		a = wait().mustWait()
		close(a.cancel)
		a.mustEnd(lockd.ErrInterrupted)
		a = wait().mustWait()
		s.Close()
		a.mustEnd(lockd.ErrClosed)
		s = r.h.Subscribe(notice.Filter{})
		a = wait().mustWait()
		r.h.Close()
		for s.HasNotice() {
			lines(s)
			a = wait()
		}
		a.mustEnd(lockd.ErrClosed)
	})
}

// TestValueNotices checks that a commit is announced to every lock on the resource except the one
// that made the commit.
func TestValueNotices(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		mine, theirs := &lockd.Lock{Listener: &recorder{}}, &lockd.Lock{Listener: &recorder{}}
		r.must(r.h.Lock(call(1), mine, lockd.Request{Ino: ino, Mode: queue.PW}))
		r.must(r.h.Lock(call(2), theirs, lockd.Request{Ino: ino, Mode: queue.CR}))
		if _, err := r.h.Commit(nil, mine, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte("v")}}); err != nil {
			t.Fatal(err)
		}
		if got := mine.Listener.(*recorder).kinds(); got != "" {
			t.Errorf("committer's notices = %q, want none", got)
		}
		if got := theirs.Listener.(*recorder).kinds(); got != "value" {
			t.Errorf("other holder's notices = %q, want \"value\"", got)
		}
	})
}

// TestBlockingOncePerMode checks that a holder gets one blocking notice for each mode that it
// blocks. It gets a second notice for a mode only after the request that caused the first has
// stopped waiting.
func TestBlockingOncePerMode(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		r.must(r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}))
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		b := r.request(3, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		if !r.h.IsBlocking(l) {
			t.Error("IsBlocking = false with waiters, want true")
		}
		c := r.request(4, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		if got := rec.kinds(); got != "blocking:PR blocking:EX" {
			t.Errorf("notices = %q, want \"blocking:PR blocking:EX\"", got)
		}
		for _, x := range []*pendingCall{a, b, c} {
			close(x.cancel)
			x.mustEnd(lockd.ErrInterrupted)
		}
		if r.h.IsBlocking(l) {
			t.Error("IsBlocking = true without waiters, want false")
		}
		r.request(6, lockd.Request{Ino: ino, Mode: queue.PR, Wait: time.Second}).mustEnd(lockd.ErrTimeout)
		if got := rec.kinds(); got != "blocking:PR" {
			t.Errorf("notices = %q, want \"blocking:PR\"", got)
		}
		r.h.Release(l)
		r.must(r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoBAST}))
		s := r.h.Subscribe(notice.Filter{Ino: ino})
		r.request(7, lockd.Request{Ino: ino, Mode: queue.PR, Wait: time.Second}).mustEnd(lockd.ErrTimeout)
		if got := rec.kinds(); got != "" {
			t.Errorf("notices with NoBAST = %q, want none", got)
		}
		expect(t, lines(s), fmt.Sprintf("blocking mode=EX wanted=PR by=host1:7 comm=commH path=/a token=%d", l.Token()))
	})
}

func TestLocksListing(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		start := time.Now()
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		r.must(r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}))
		faketime.Sleep(time.Second)
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		b := r.request(3, lockd.Request{Ino: ino, Mode: queue.CW}).mustWait()
		host2, _ := r.start(lockd.Config{Name: "host2"})
		remote := make(chan error, 1)
		go func() {
			var l lockd.Lock
			remote <- host2.Lock(call(9), &l, lockd.Request{Ino: ino, Mode: queue.PW})
			host2.Release(&l)
		}()
		faketime.Sleep(200 * time.Millisecond) // until everything is reported
		list := r.h.Locks(ino)
		if len(list) < 4 {
			t.Fatalf("listed %d locks, want at least 4: %+v", len(list), list)
		}
		held, first, second := list[0], list[1], list[2]
		blockers := func(l lockd.LockInfo) []notice.ProcessIdentity {
			blockedBy, _ := r.h.NewLister().Blockers(&l)
			return blockedBy
		}
		if held.Mode != queue.EX || held.PID != 1 || held.UID != 1001 || held.Token != l.Token() || held.Listener != notice.Listener(rec) ||
			!held.Since.Equal(start) || held.Comm != "commB" || r.h.NewLister().Cmdline(nil, &held) != "cmd line" || held.Tgid != 1 || held.Place != 0 {
			t.Errorf("holder = %+v, want process 1 in EX", held)
		}
		if first.Wanted != queue.PR || first.Mode != queue.None || first.Place != 1 || !first.Since.Equal(start.Add(time.Second)) ||
			len(blockers(first)) == 0 || blockers(first)[0] != (notice.ProcessIdentity{Host: "host1", PID: 1, Comm: "commB"}) {
			t.Errorf("first waiter = %+v, want a PR request blocked by process 1", first)
		}
		if second.Wanted != queue.CW || second.Place != 2 || len(blockers(second)) != 2 {
			t.Errorf("second waiter = %+v, want a CW request with two blockers", second)
		}
		for _, x := range list[3:] {
			if x.IsLocal || x.Host != "host2" || x.Wanted != queue.PW || x.PID != 9 || x.UID != 1009 || x.Comm != "commJ" || x.Place != 1 ||
				!x.Since.Equal(start.Add(time.Second)) || !slices.Contains(blockers(x), notice.ProcessIdentity{Host: "host1", PID: 1, Comm: "commB"}) {
				t.Errorf("remote waiter = %+v, want a PW request of host2:9 blocked by process 1", x)
			}
		}
		list = host2.Locks(ino)
		if len(list) != 4 || !list[0].IsLocal || list[0].Wanted != queue.PW || list[1].IsLocal || list[1].Mode != queue.EX || list[1].Tgid != 1 ||
			list[1].Token != l.Token() || list[2].Wanted != queue.PR || list[2].Place != 1 || list[3].Place != 2 {
			t.Errorf("listing on host2 = %+v, want its own waiter, then host1's holder and two waiters", list)
		}
		var states [][2]bool
		r.h.EachLockState(func(at uint64, held, waits bool) {
			if at == ino {
				states = append(states, [2]bool{held, waits})
			}
		})
		if want := [][2]bool{{true, true}, {false, true}}; !slices.Equal(states, want) {
			t.Errorf("held and awaited, here and on the other host: %v, want %v", states, want)
		}
		if info, ok := r.h.DescribeLock(b.l); !ok || info.Wanted != queue.CW {
			t.Errorf("DescribeLock = %+v, %v; want a CW request", info, ok)
		}
		if info, _ := r.h.DescribeLock(b.l); info.Comm != "" {
			t.Errorf("DescribeLock read the name %q from /proc, which is too slow for every lock", info.Comm)
		}
		if _, ok := r.h.DescribeLock(new(lockd.Lock)); ok {
			t.Error("DescribeLock of an unused Lock returned ok")
		}
		r.h.Release(l)
		a.mustEnd(nil)
		r.h.Release(a.l)
		b.mustEnd(nil)
		r.h.Release(b.l)
		if err := <-remote; err != nil {
			t.Error(err)
		}
	})
}
