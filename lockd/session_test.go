package lockd_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestRenewalsConvergeOnOneSchedule checks that hosts started at different times converge on one
// renewal schedule, so that the leader can batch their renewals.
func TestRenewalsConvergeOnOneSchedule(t *testing.T) {
	bubble(t, func(r *rig) {
		links := []*lockdtest.Link{r.m}
		for i := range 4 {
			faketime.Sleep(430 * time.Millisecond)
			_, m := r.start(lockd.Config{Name: string(rune('b' + i))})
			links = append(links, m)
		}
		faketime.Sleep(10 * time.Second)
		was := map[*lockdtest.Link]int{}
		for _, m := range links {
			was[m] = m.Renewals()
		}
		rounds := 0
		for range 1000 {
			faketime.Sleep(10 * time.Millisecond)
			renewed := 0
			for _, m := range links {
				if n := m.Renewals(); n != was[m] {
					was[m] = n
					renewed++
				}
			}
			if renewed != 0 {
				rounds++
			}
			if renewed != 0 && renewed != len(links) {
				t.Errorf("%d of %d hosts renewed together, want all", renewed, len(links))
			}
		}
		if rounds < 4 || rounds > 6 {
			t.Errorf("%d rounds of renewals in 10s, want 4 to 6", rounds)
		}
	})
}

// slowListener takes a second to handle each notice.
type slowListener struct{ heard atomic.Int32 }

func (l *slowListener) Notice(notice.Notice) {
	time.Sleep(time.Second)
	l.heard.Add(1)
}

// TestNoticeBacklogDoesNotDelayRenewals checks that the session is still renewed while a backlog of
// jeopardy notices is being delivered.
func TestNoticeBacklogDoesNotDelayRenewals(t *testing.T) {
	bubble(t, func(r *rig) {
		const locks = 100
		var all slowListener
		ino := r.make("/a")
		for i := range locks {
			if err := r.h.Lock(call(uint32(i+1)), &lockd.Lock{Listener: &all}, lockd.Request{Ino: ino, Mode: queue.PR}); err != nil {
				t.Fatal(err)
			}
		}
		session := r.h.Session()
		r.m.SetDeliveryPaused(true)
		faketime.Sleep(6 * time.Second)
		r.m.SetDeliveryPaused(false)
		faketime.Sleep(time.Minute)
		if n := all.heard.Load(); n == 0 || n >= locks {
			t.Fatalf("%d notices were delivered after a minute, want some but not all", n)
		}
		if r.h.Session() != session {
			t.Error("the session was lost")
		}
		faketime.Sleep(5 * time.Minute)
		if n := all.heard.Load(); n != 2*locks {
			t.Errorf("%d notices were delivered, want jeopardy and safe for each lock", n)
		}
	})
}

// TestLease checks how a host treats its locks as its lease is renewed, enters jeopardy, recovers,
// enters jeopardy again, and finally expires.
func TestLease(t *testing.T) {
	bubble(t, func(r *rig) {
		ino, cold := r.make("/a"), r.make("/b")
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		faketime.Sleep(time.Minute)
		if n := r.m.Renewals(); n < 27 || n > 35 {
			t.Errorf("%d renewals in a minute, want about 30", n)
		}
		for range 3 { // so it stays cached
			r.h.Release(r.lock(cold, queue.PR, 2))
		}
		first := r.h.Session()
		r.m.SetDeliveryPaused(true) // renewals are committed, but the host does not see them
		faketime.Sleep(6 * time.Second)
		if got := rec.kinds(); got != "jeopardy" {
			t.Errorf("notices halfway through the lease = %q, want \"jeopardy\"", got)
		}
		if err := r.h.CheckLock(l); err != nil {
			t.Errorf("CheckLock in jeopardy = %v, want nil", err)
		}
		// In jeopardy, even a cached lock is not granted.
		warm := r.request(3, lockd.Request{Ino: cold, Mode: queue.PR}).mustWait()
		r.m.SetDeliveryPaused(false)
		warm.mustEnd(nil)
		if got := rec.kinds(); got != "safe" {
			t.Errorf("notices after the renewal = %q, want \"safe\"", got)
		}
		r.h.Release(warm.l)
		var lost atomic.Int32
		r.m.SetDeliveryPaused(true)
		start := time.Now()
		waiting := r.request(4, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		for r.h.CheckLock(l) == nil {
			faketime.Sleep(10 * time.Millisecond)
		}
		if d := time.Since(start); d < 7500*time.Millisecond || d > 9800*time.Millisecond {
			t.Errorf("the lease expired after %v, want 7.5s to 9.8s", d)
		}
		synctest.Wait()
		faketime.Sleep(50 * time.Millisecond)
		if l.Err() != lockd.ErrLost || r.h.CheckLease() == nil || r.h.LeaseLeft() != 0 || r.h.Session() != 0 {
			t.Errorf("after expiry: lock error %v, CheckLease %v, LeaseLeft %v, session %d; want two errors and two zeros", l.Err(), r.h.CheckLease(), r.h.LeaseLeft(), r.h.Session())
		}
		if got := rec.kinds(); got != "blocking:EX jeopardy lost" {
			t.Errorf("notices at expiry = %q, want \"blocking:EX jeopardy lost\"", got)
		}
		waiting.mustWait()
		r.m.SetDeliveryPaused(false)
		waiting.mustEnd(nil)
		if r.h.Session() == first || r.h.Session() == 0 || r.h.CheckLease() != nil {
			t.Errorf("session = %d, want a new one after %d; CheckLease = %v, want nil", r.h.Session(), first, r.h.CheckLease())
		}
		if !r.h.View().Node(ino).Invalid {
			t.Error("the value that was held EX is valid")
		}
		r.h.Release(l)
		r.h.Release(waiting.l)
		r.mustBeEmpty()
		_ = lost.Load()
	})
}

// TestPausedDaemonNoticesExpiredLease simulates pausing the daemon for longer than its lease. The
// first operation afterwards must notice the expiry, even though no goroutine has checked the clock
// yet.
func TestPausedDaemonNoticesExpiredLease(t *testing.T) {
	for _, test := range []struct {
		name string
		f    func(r *rig, l, m *lockd.Lock, ino uint64) error
		want error
	}{
		{"check", func(r *rig, l, m *lockd.Lock, ino uint64) error { return r.h.CheckLock(l) }, lockd.ErrLost},
		{"fresh", func(r *rig, l, m *lockd.Lock, ino uint64) error { return r.h.CheckLease() }, lockd.ErrNoQuorum},
		{"convert", func(r *rig, l, m *lockd.Lock, ino uint64) error {
			return r.h.Convert(call(1), l, lockd.Request{Mode: queue.EX})
		}, lockd.ErrLost},
		{"try", func(r *rig, l, m *lockd.Lock, ino uint64) error {
			return r.h.Lock(call(1), m, lockd.Request{Ino: ino, Mode: queue.PR, Flags: queue.NoQueue})
		}, lockd.ErrBusy},
		{"commit", func(r *rig, l, m *lockd.Lock, ino uint64) error {
			_, err := r.h.Commit(nil, l, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{}})
			return err
		}, lockd.ErrLost},
	} {
		t.Run(test.name, func(t *testing.T) {
			var ahead atomic.Int64
			faketime.Test(t, func(t *testing.T) {
				log := lockdtest.New()
				defer log.Close()
				h, m, err := log.Start(lockd.Config{Now: func() int64 { return time.Now().UnixNano() + ahead.Load() }})
				if err != nil {
					t.Fatal(err)
				}
				defer h.Close()
				r := &rig{T: t, log: log, h: h, m: m, procs: newProcesses()}
				ino := r.make("/a")
				l, other := r.lock(ino, queue.PR, 1), new(lockd.Lock)
				m.SetPartitioned(true)
				ahead.Store(int64(time.Hour))
				if err := test.f(r, l, other, ino); err != test.want {
					t.Errorf("error after the pause = %v, want %v", err, test.want)
				}
				m.SetPartitioned(false)
				h.Release(l)
			})
		})
	}
}

// TestReleaseAfterLeaseExpiryGrantsNothing checks that releasing a lock after the lease has expired
// does not grant it to a local waiter.
func TestReleaseAfterLeaseExpiryGrantsNothing(t *testing.T) {
	var ahead atomic.Int64
	faketime.Test(t, func(t *testing.T) {
		log := lockdtest.New()
		defer log.Close()
		h, m, err := log.Start(lockd.Config{Now: func() int64 { return time.Now().UnixNano() + ahead.Load() }})
		if err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		r := &rig{T: t, log: log, h: h, m: m, procs: newProcesses()}
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		waiting := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		m.SetPartitioned(true)
		ahead.Store(int64(time.Hour))
		h.Release(l)
		waiting.mustWait()
		old := waiting.l.Token()
		m.SetPartitioned(false)
		waiting.mustEnd(nil)
		if waiting.l.Token() <= old || h.CheckLock(waiting.l) != nil {
			t.Errorf("token = %d, CheckLock = %v; want a new token and nil", waiting.l.Token(), h.CheckLock(waiting.l))
		}
		h.Release(waiting.l)
	})
}

// TestFailingProbeStopsRenewals checks that the lease expires if a liveness probe keeps failing.
func TestFailingProbeStopsRenewals(t *testing.T) {
	bubble(t, func(r *rig) {
		var alive atomic.Bool
		alive.Store(true)
		remove := r.h.AddProbe(alive.Load)
		l := r.lock(r.make("/a"), queue.EX, 1)
		faketime.Sleep(time.Minute)
		if err := r.h.CheckLock(l); err != nil {
			t.Fatal(err)
		}
		if s := r.h.StalledFor(); s > time.Second {
			t.Errorf("StalledFor with a passing probe = %v, want at most 1s", s)
		}
		alive.Store(false)
		faketime.Sleep(11 * time.Second)
		if s := r.h.StalledFor(); s < 10*time.Second {
			t.Errorf("StalledFor with a failing probe = %v, want at least 10s", s)
		}
		if err := r.h.CheckLock(l); err != lockd.ErrLost {
			t.Errorf("CheckLock with a failing probe = %v, want ErrLost", err)
		}
		remove()
		r.h.Release(l)
		faketime.Sleep(time.Minute)
		l = r.lock(r.make("/a"), queue.EX, 1)
		faketime.Sleep(time.Minute)
		if err := r.h.CheckLock(l); err != nil {
			t.Errorf("CheckLock after removing the probe = %v, want nil", err)
		}
	})
}

// TestOnLost checks that the OnLost functions are called once each time the session is lost. It
// also checks that a waiting conversion fails when the lock that it is converting is lost.
func TestOnLost(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		log := lockdtest.New()
		defer log.Close()
		m := log.NewLink()
		h := lockd.New(lockd.Config{Name: "host1", Log: m, Now: func() int64 { return time.Now().UnixNano() }})
		m.Attach(h)
		var lost, entries int
		h.OnLost(func() { lost++ })
		h.OnChange(func(index uint64, changes []state.Change, _ []any) {
			if h.View().Index() != index {
				t.Errorf("OnChange was called for index %d while the view was at %d", index, h.View().Index())
			}
			entries++
		})
		r := &rig{T: t, log: log, h: h, m: m, procs: newProcesses()}
		if err := h.Start(context.Background()); err != nil {
			t.Fatal(err)
		}
		defer h.Close()
		ino := r.make("/a")
		l, other := r.lock(ino, queue.PR, 1), r.lock(ino, queue.PR, 2)
		up := r.converting(l, 1, queue.EX, 0).mustWait()
		log.EndSession(h.Session())
		up.mustEnd(lockd.ErrLost)
		synctest.Wait()
		if lost != 1 || entries == 0 || other.Err() != lockd.ErrLost {
			t.Errorf("%d OnLost calls, %d OnChange calls, lock error %v; want 1, some, and ErrLost", lost, entries, other.Err())
		}
	})
}

// TestFormerSessions checks that a restarted daemon closes the session of an earlier instance only
// if no process can still be using it.
func TestFormerSessions(t *testing.T) {
	for _, test := range []struct {
		name   string
		boot   string
		hosts  []string
		unused []uint32 // the old session belongs to instance 5
		ends   bool
	}{
		{"rebooted or cloned", "another boot", []string{"host1", "host2"}, []uint32{5}, false},
		{"unknown boot", "", []string{"host1", "host2"}, []uint32{5}, false},
		{"the only host has rebooted", "another boot", []string{"host1"}, nil, true},
		{"nobody has the old mount", "boot", []string{"host1", "host2"}, []uint32{3, 5}, true},
		{"somebody has the old mount", "boot", []string{"host1"}, nil, false},
		{"the record is older than the session", "boot", []string{"host1", "host2"}, []uint32{3}, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				log := lockdtest.New()
				defer log.Close()
				firstSession := log.View().Index() + 1
				log.Command(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "host1", Nonce: 5<<32 | 7, BootId: test.boot}}})
				log.Command(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "host2", Nonce: 8, BootId: "x"}}})
				for _, name := range test.hosts {
					log.Command(&statepb.Command{Op: &statepb.Command_SetHost{SetHost: &statepb.SetHost{Id: name, Name: name, Address: name + ":7420"}}})
				}
				synctest.Wait()
				h, _, err := log.Start(lockd.Config{BootID: "boot", UnusedInstances: test.unused, Now: func() int64 { return time.Now().UnixNano() }})
				if err != nil {
					t.Fatal(err)
				}
				defer h.Close()
				synctest.Wait()
				_, former := h.View().Session(firstSession)
				_, other := h.View().Session(firstSession + 1)
				if former == test.ends || !other {
					t.Errorf("the old session exists = %v, want the opposite; the other host's exists = %v, want true", former, other)
				}
			})
		})
	}
}

// TestSessionTTL checks that the session's TTL in the cluster is never shorter than the host's
// lease.
func TestSessionTTL(t *testing.T) {
	for _, test := range []struct{ asked, session, lease time.Duration }{
		{0, 10 * time.Second, 9750 * time.Millisecond},
		{4 * time.Second, 4 * time.Second, 3900 * time.Millisecond},
		{100 * time.Millisecond, state.MinTTL, 97500 * time.Microsecond},
		{2 * time.Hour, state.MaxTTL, state.MaxTTL * 39 / 40},
	} {
		faketime.Test(t, func(t *testing.T) {
			log := lockdtest.New()
			defer log.Close()
			opened := time.Now()
			h, m, err := log.Start(lockd.Config{SessionTTL: test.asked, Now: func() int64 { return time.Now().UnixNano() }})
			if err != nil {
				t.Fatal(err)
			}
			defer h.Close()
			if s, _ := h.View().Session(h.Session()); s.TTL != test.session {
				t.Errorf("configured TTL %v: wrong session TTL %v", test.asked, s.TTL)
			}
			m.SetPartitioned(true)
			for h.Session() != 0 {
				faketime.Sleep(test.lease / 1000)
			}
			if lasted := time.Since(opened); lasted < test.lease || lasted > test.lease+test.lease/5+10*time.Millisecond {
				t.Errorf("configured TTL %v: the lease lasted %v, want %v", test.asked, lasted, test.lease)
			}
		})
	}
}

// TestSessionsOfAbandonedAttemptsAreClosed checks that when opening a session takes a long time,
// the host closes the sessions that its abandoned attempts opened.
func TestSessionsOfAbandonedAttemptsAreClosed(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		log := lockdtest.New()
		defer log.Close()
		m := log.NewLink()
		h := lockd.New(lockd.Config{Name: "host1", Log: m, Now: func() int64 { return time.Now().UnixNano() }})
		m.Attach(h)
		m.SetDeliveryPaused(true)
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		started := make(chan error, 1)
		go func() { started <- h.Start(ctx) }()
		faketime.Sleep(20 * time.Second)
		m.SetDeliveryPaused(false)
		if err := <-started; err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		faketime.Sleep(5 * time.Second)
		n := 0
		for s := range h.View().Sessions() {
			if n++; s.ID != h.Session() {
				t.Errorf("session %d is left, the host's is %d", s.ID, h.Session())
			}
		}
		if n != 1 {
			t.Errorf("the state has %d sessions, want 1", n)
		}
		h.Close()
	})
}

// TestSessionOpenIsRetriedAtSessionLimit checks that a host keeps trying to open a session while
// the cluster's session limit is reached.
func TestSessionOpenIsRetriedAtSessionLimit(t *testing.T) {
	bubble(t, func(r *rig) {
		if _, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_SetLimits{SetLimits: &statepb.SetLimits{Sessions: 1}}}); err != nil {
			t.Fatal(err)
		}
		m := r.log.NewLink()
		h := lockd.New(lockd.Config{Name: "host2", Log: m, Now: func() int64 { return time.Now().UnixNano() }})
		m.Attach(h)
		defer h.Close()
		if err := h.Start(r.ctx(5 * time.Second)); err != context.DeadlineExceeded || h.Session() != 0 {
			t.Fatalf("Start at the session limit = %v with session %d, want a timeout and no session", err, h.Session())
		}
		r.h.Close()
		faketime.Sleep(time.Second)
		if _, lives := h.View().Session(h.Session()); !lives {
			t.Errorf("session %d is not in the state after capacity became free", h.Session())
		}
	})
}

// TestSessionOpenedTwice applies a duplicate OpenSession command, before and after its session has
// ended. No stray session may remain.
func TestSessionOpenedTwice(t *testing.T) {
	bubble(t, func(r *rig) {
		first, _ := r.h.View().Session(r.h.Session())
		again := &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "host1", Nonce: first.Nonce}}}
		l := r.lock(r.make("/a"), queue.EX, 1)
		r.log.Command(again)
		synctest.Wait()
		if r.h.Session() != first.ID || r.h.CheckLock(l) != nil {
			t.Errorf("session after the duplicate = %d, want %d; CheckLock = %v, want nil", r.h.Session(), first.ID, r.h.CheckLock(l))
		}
		r.log.EndSession(first.ID)
		r.log.Command(again)
		faketime.Sleep(time.Second)
		for s := range r.log.View().Sessions() {
			if s.ID != r.h.Session() {
				t.Errorf("session %d is left, the host's is %d", s.ID, r.h.Session())
			}
		}
		r.h.Release(l)
	})
}

// TestLostSessionOpenedTwice loses a session, and then applies its OpenSession command again before
// the session expires. The host must not conclude that the session is unused and close it cleanly.
// A writer may have left its update half done, and a clean close would not mark the value invalid.
func TestLostSessionOpenedTwice(t *testing.T) {
	bubble(t, func(r *rig) {
		first, _ := r.h.View().Session(r.h.Session())
		l := r.lock(r.make("/a"), queue.EX, 1)
		r.m.SetPartitioned(true)
		for r.h.Session() != 0 {
			faketime.Sleep(10 * time.Millisecond)
		}
		r.m.SetPartitioned(false)
		r.log.Command(&statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: "host1", Nonce: first.Nonce}}})
		faketime.Sleep(time.Second)
		if _, lives := r.log.View().Session(first.ID); lives || r.h.Session() == 0 {
			t.Errorf("the lost session exists = %v, current session = %d; want false and a new one", lives, r.h.Session())
		}
		if !r.log.View().Lookup(state.Root, "a").Invalid {
			t.Error("the value is valid, though its holder's session was lost")
		}
		r.h.Release(l)
	})
}

func TestStartErrors(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		log := lockdtest.New()
		defer log.Close()
		if err := lockd.New(lockd.Config{}).Start(context.Background()); err == nil {
			t.Error("started without a log")
		}
		m := log.NewLink()
		m.SetPartitioned(true)
		h := lockd.New(lockd.Config{Name: "host1", Log: m, Now: func() int64 { return time.Now().UnixNano() }})
		m.Attach(h)
		var l lockd.Lock
		if err := h.Lock(nil, &l, lockd.Request{Ino: 1, Mode: queue.NL}); err != lockd.ErrClosed {
			t.Errorf("Lock before Start = %v, want ErrClosed", err)
		}
		ctx, cancel := context.WithTimeout(context.Background(), 3*time.Second)
		defer cancel()
		if err := h.Start(ctx); err != context.DeadlineExceeded {
			t.Errorf("Start without a leader = %v, want a timeout", err)
		}
		if err := h.Start(ctx); err != lockd.ErrClosed {
			t.Errorf("second Start = %v, want ErrClosed", err)
		}
		if err := h.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := h.Close(); err != nil {
			t.Errorf("second close: %v", err)
		}
		if _, err := h.Execute(nil, appendTo(1, "")); err != lockd.ErrClosed {
			t.Errorf("Execute after Close = %v, want ErrClosed", err)
		}
	})
}

// TestDrain checks that a draining host refuses new requests, gives holders time to release, and
// then revokes the remaining locks.
func TestDrain(t *testing.T) {
	bubble(t, func(r *rig) {
		a, b := r.make("/a"), r.make("/b")
		la, lb := r.lock(a, queue.EX, 1), r.lock(b, queue.EX, 2)
		waiting := r.request(3, lockd.Request{Ino: a, Mode: queue.EX}).mustWait()
		done := make(chan struct{})
		start := time.Now()
		go func() { r.h.Drain(r.ctx(10 * time.Second)); close(done) }()
		waiting.mustEnd(lockd.ErrDraining)
		r.request(4, lockd.Request{Ino: a, Mode: queue.CR}).mustEnd(lockd.ErrDraining)
		if err := r.h.Convert(call(1), la, lockd.Request{Mode: queue.PR}); err != nil {
			t.Errorf("down-conversion while draining: %v", err)
		}
		if err := r.h.Convert(call(1), la, lockd.Request{Mode: queue.EX}); err != lockd.ErrDraining {
			t.Errorf("up-conversion while draining: %v", err)
		}
		if _, err := r.h.Commit(nil, lb, &statepb.Commit{Ino: b, Change: &statepb.Commit_Whole{Whole: []byte("v")}}); err != nil {
			t.Errorf("commit while draining: %v", err)
		}
		r.h.Release(lb)
		<-done
		if d := time.Since(start); d != 10*time.Second {
			t.Errorf("Drain took %v, want 10s", d)
		}
		if la.Err() != lockd.ErrLost {
			t.Errorf("error of the remaining lock = %v, want ErrLost", la.Err())
		}
		if err := r.h.Close(); err != nil {
			t.Error(err)
		}
		if v := r.log.View(); v.Node(b).Invalid || string(v.Node(b).Value) != "v" {
			t.Errorf("value = %q, invalid = %v; want a valid \"v\"", v.Node(b).Value, v.Node(b).Invalid)
		}
		for s := range r.log.View().Sessions() {
			t.Errorf("session %d is left", s.ID)
		}
	})
}

// TestDrainReturnsAfterLastRelease checks that Drain returns as soon as the last lock is released.
func TestDrainReturnsAfterLastRelease(t *testing.T) {
	bubble(t, func(r *rig) {
		l := r.lock(r.make("/a"), queue.EX, 1)
		time.AfterFunc(time.Second, func() { r.h.Release(l) })
		start := time.Now()
		r.h.Drain(r.ctx(10 * time.Second))
		if d := time.Since(start); d != time.Second {
			t.Errorf("Drain took %v, want 1s", d)
		}
	})
}

// TestDrainKeepsGrantsThatItCauses has Drain refuse a waiting request, which lets a second request
// be granted. Drain must not then refuse the second request.
func TestDrainKeepsGrantsThatItCauses(t *testing.T) {
	bubble(t, func(r *rig) {
		d, a, b := r.make("/d/"), r.make("/d/a"), r.make("/d/b")
		own, other := r.lock(a, queue.PR, 1), r.lock(b, queue.PR, 2)
		below := r.request(1, lockd.Request{Ino: b, Mode: queue.EX}).mustWait()
		// This request waits for the intent of the one below.
		above := r.request(3, lockd.Request{Ino: d, Mode: queue.PR}).mustWait()
		done := make(chan struct{})
		go func() { r.h.Drain(r.ctx(10 * time.Second)); close(done) }()
		below.mustEnd(lockd.ErrDraining)
		above.mustEnd(nil)
		r.mode(above.l, queue.PR)
		for _, l := range []*lockd.Lock{own, other, above.l} {
			r.h.Release(l)
		}
		<-done
		r.mustBeEmpty()
	})
}

// TestCloseWithoutQuorum checks that Close returns even if there is no quorum.
func TestCloseWithoutQuorum(t *testing.T) {
	bubble(t, func(r *rig) {
		l := r.lock(r.make("/a"), queue.EX, 1)
		r.m.SetPartitioned(true)
		start := time.Now()
		if err := r.h.Close(); err != lockd.ErrNoQuorum {
			t.Errorf("Close = %v, want ErrNoQuorum", err)
		}
		if d := time.Since(start); d != 5*time.Second {
			t.Errorf("Close took %v, want 5s", d)
		}
		if l.Err() != lockd.ErrLost {
			t.Errorf("lock error after Close = %v, want ErrLost", l.Err())
		}
	})
}

// TestTryLockGetsFullTimeoutOnIdleHost checks that a try-lock does not time out early on an idle
// host. Timeouts are driven by a periodic tick, which is infrequent on such a host. The time since
// the last tick must not count against the try-lock.
func TestTryLockGetsFullTimeoutOnIdleHost(t *testing.T) {
	bubbleWith(t, lockd.Config{SessionTTL: time.Minute}, func(r *rig) {
		inos := make([]uint64, 20)
		for i := range inos {
			inos[i] = r.make("/" + string(rune('a'+i)))
		}
		r.start(lockd.Config{Name: "b", SessionTTL: time.Minute})
		r.m.SetDelay(20 * time.Millisecond)
		for i, ino := range inos {
			faketime.Sleep(4130 * time.Millisecond)
			l := &lockd.Lock{}
			if err := r.h.Lock(call(uint32(i+1)), l, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}); err != nil {
				t.Errorf("try-lock %d on a free file = %v, want success", i, err)
			}
		}
	})
}
