package lockd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestDrainAsksOnlyThePackagesLocksToYield(t *testing.T) {
	for name, c := range map[string]struct {
		request lockd.Request
		grace   time.Duration
		want    string
	}{
		"key":            {grace: lockd.NoticeGrace, want: "blocking:EX"},
		"key with a TTL": {request: lockd.Request{Task: 1, TTL: time.Hour}, want: "blocking:EX"},
		"flock":          {},
		"run with a TTL": {request: lockd.Request{TTL: time.Hour}},
		"leader":         {request: lockd.Request{Task: 1, TTL: time.Hour}, grace: time.Second},
		"nobast":         {request: lockd.Request{Flags: queue.NoBAST}, grace: lockd.NoticeGrace},
		"persistent":     {request: lockd.Request{Flags: queue.Persistent}, grace: lockd.NoticeGrace},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(r *rig) {
				notices := new(recorder)
				l := &lockd.Lock{Listener: notices}
				c.request.Ino, c.request.Mode = r.make("/a"), queue.EX
				r.must(r.h.Lock(call(1), l, c.request))
				r.must(r.h.SetGrace(l, c.grace))
				check := func(step string) {
					synctest.Wait()
					if got := notices.kinds(); got != c.want {
						r.Errorf("notices after %s = %q, want %q", step, got, c.want)
					}
				}

				go r.h.Drain(r.ctx(time.Minute))
				check("the start of the drain")
				r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.PR, Flags: c.request.Flags}))
				check("a conversion")
				r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.PR, Flags: queue.NoBAST}))
				r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.PR, Flags: c.request.Flags}))
				check("turning them off and on")
				r.h.Release(l)
			})
		})
	}
}

func TestCrowdOfLocksEndsWithTheSession(t *testing.T) {
	for _, hasQuorum := range []bool{true, false} {
		bubble(t, func(r *rig) {
			host2, _ := r.start(lockd.Config{Name: "host2"})
			written, read, released := r.make("/written"), r.make("/read"), r.make("/released")
			for range 4 { // so that it stays cached
				r.h.Release(r.lock(released, queue.EX, 1))
			}
			locks := []*lockd.Lock{r.lock(written, queue.EX, 1)}
			r.must(r.h.SetGrace(locks[0], lockd.NoticeGrace))
			for range 2 * lockd.CrowdSize {
				locks = append(locks, r.lock(read, queue.PR, 1))
			}
			next := r.requestOn(host2, 2, lockd.Request{Ino: written, Mode: queue.EX}).mustWait()
			faketime.Sleep(time.Second)

			session, commands, start := r.h.Session(), r.h.Status().Counters.Commands, time.Now()
			r.m.SetPartitioned(!hasQuorum)
			r.h.Drain(r.ctx(0))
			if took := time.Since(start); took != time.Second {
				r.Errorf("Drain took %v, want the second of notice", took)
			}
			if sent := r.h.Status().Counters.Commands - commands; sent != 0 {
				r.Errorf("Drain sent %d commands, want none", sent)
			}
			for _, l := range locks {
				if l.Err() != lockd.ErrLost {
					r.Fatalf("error of a lock = %v, want ErrLost", l.Err())
				}
				r.h.Release(l)
			}
			next.mustWait()

			if err := r.h.CloseWithin(time.Second); (err == nil) != hasQuorum {
				r.Errorf("Close = %v with quorum = %v", err, hasQuorum)
			}
			if !hasQuorum {
				r.log.EndSession(session)
			}
			next.mustEnd(nil)
			v := host2.View()
			if !v.Node(written).Invalid || v.Node(read).Invalid {
				r.Errorf("marks of the written and the read value = %v, %v; want only the first", v.Node(written).Invalid, v.Node(read).Invalid)
			}
			if hasQuorum && v.Node(released).Invalid {
				r.Error("the value of a released lock is marked")
			}
		})
	}
}
