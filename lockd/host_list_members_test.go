package lockd_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// A service is a directory with one file, which processes on host2 lock. The rig's host follows it.
type service struct {
	*rig
	host2     *lockd.Host
	link      *lockdtest.Link // of host2
	dir, file uint64
	stream    *notice.Subscription
}

func onService(t *testing.T, test func(s *service)) {
	bubble(t, func(r *rig) {
		s := &service{rig: r, dir: r.make("/web/"), file: r.make("/web/a")}
		s.host2, s.link = r.start(lockd.Config{Name: "host2"})
		s.subscribe()
		test(s)
	})
}

func (s *service) subscribe() {
	s.stream = s.h.Subscribe(notice.Filter{Ino: s.dir})
	synctest.Wait()
}

// register takes the file's lock on host2, and sets its value.
func (s *service) register(pid uint32, flags queue.Flags) *lockd.Lock {
	s.Helper()
	l := s.requestOn(s.host2, pid, lockd.Request{Ino: s.file, Mode: queue.EX, Flags: flags}).mustEnd(nil).l
	s.publishWithSkew(s.host2, l, 0)
	return l
}

func (s *service) memberOn(h *lockd.Host) lockd.MemberProcess {
	synctest.Wait()
	search := h.NewMemberSearch(s.dir)
	return search.Find(nil, []*state.Node{search.View.Node(s.file)}, false)[0]
}

// mustFind checks the member on both hosts. No time passes, so it cannot rely on a report.
func (s *service) mustFind(want lockd.MemberProcess) {
	s.Helper()
	for _, h := range []*lockd.Host{s.h, s.host2} {
		if got := s.memberOn(h); got != want {
			s.Fatalf("%s finds the member %+v, want %+v", h.Name(), got, want)
		}
	}
}

func memberOf(l *lockd.Lock, pid uint32) lockd.MemberProcess {
	return lockd.MemberProcess{Host: "host2", PID: pid, Token: l.Token()}
}

func TestMemberIsFoundBeforeAndAfterItsReport(t *testing.T) {
	onService(t, func(s *service) {
		l := s.register(7, 0)
		s.mustFind(memberOf(l, 7))
		faketime.Sleep(time.Second)
		s.mustFind(memberOf(l, 7))
	})
}

func TestEveryEndOfAMemberHasANoticeAndShowsWithIt(t *testing.T) {
	for name, test := range map[string]struct {
		flags queue.Flags
		end   func(s *service, l *lockd.Lock)
	}{
		"release": {0, func(s *service, l *lockd.Lock) { s.host2.Release(l) }},
		"orphan":  {queue.Persistent, func(s *service, l *lockd.Lock) { s.host2.Release(l) }},
		"conversion": {0, func(s *service, l *lockd.Lock) {
			s.must(s.host2.Convert(call(7), l, lockd.Request{Mode: queue.PR}))
		}},
		"waiting replacement": {0, func(s *service, l *lockd.Lock) {
			replacement := s.requestOn(s.host2, 8, lockd.Request{Ino: s.file, Mode: queue.EX}).mustWait()
			lines(s.stream)
			s.host2.Release(l)
			replacement.mustEnd(nil)
		}},
		"revocation with a grace period": {0, func(s *service, l *lockd.Lock) {
			s.must(s.host2.SetGrace(l, time.Second))
			s.must(s.host2.Revoke(call(0), &s.host2.Locks(s.file)[0], "test"))
		}},
		"end of the session": {0, func(s *service, _ *lockd.Lock) { s.log.EndSession(s.host2.Session()) }},
	} {
		t.Run(name, func(t *testing.T) {
			onService(t, func(s *service) {
				s.host2.Release(s.register(6, 0)) // from its second use, the host lock outlasts the member
				l := s.register(7, test.flags)
				faketime.Sleep(time.Second)
				s.mustFind(memberOf(l, 7))
				lines(s.stream)

				test.end(s, l)
				s.mustFind(lockd.MemberProcess{})
				if !s.stream.HasNotice() {
					t.Error("the follower has no notice")
				}
			})
		})
	}
}

func TestSuccessorIsAMemberOnlyOnceItHasWritten(t *testing.T) {
	onService(t, func(s *service) {
		first := s.register(7, 0)
		s.mustFind(memberOf(first, 7))
		s.host2.Release(first)

		second := s.requestOn(s.host2, 8, lockd.Request{Ino: s.file, Mode: queue.EX}).mustEnd(nil).l
		s.mustFind(lockd.MemberProcess{})
		s.publishWithSkew(s.host2, second, -time.Hour)
		s.mustFind(memberOf(second, 8))
	})
}

func TestInvalidValueHasNoMember(t *testing.T) {
	onService(t, func(s *service) {
		l := s.register(7, 0)
		s.must(s.host2.Invalidate(call(7), l, s.file))
		s.mustFind(lockd.MemberProcess{})
	})
}

func TestMemberThatEndsBetweenTwoStreamsIsNotListed(t *testing.T) {
	onService(t, func(s *service) {
		s.host2.Release(s.register(6, 0))
		l := s.register(7, 0)
		s.mustFind(memberOf(l, 7))

		s.stream.Close()
		synctest.Wait()
		s.host2.Release(l)
		s.subscribe()
		s.mustFind(lockd.MemberProcess{})
	})
}

func TestMemberThatEndsDuringASnapshotIsNotListed(t *testing.T) {
	onService(t, func(s *service) {
		s.host2.Release(s.register(6, 0))
		l := s.register(7, 0)
		s.mustFind(memberOf(l, 7))

		s.m.SetDeliveryPaused(true)
		s.host2.Release(l)
		synctest.Wait()
		s.m.Restore()
		s.mustFind(lockd.MemberProcess{})
	})
}

func TestKnownMemberOfAnUnreachableHostSurvivesAReload(t *testing.T) {
	onService(t, func(s *service) {
		l := s.register(7, 0)
		faketime.Sleep(time.Second)
		s.mustFind(memberOf(l, 7))

		s.link.SetPartitioned(true)
		s.takeOver(nil, func() {})
		s.mustFind(memberOf(l, 7))
		s.link.SetPartitioned(false)
	})
}

func TestEndedMemberOfAnUnreachableHostIsNotListed(t *testing.T) {
	onService(t, func(s *service) {
		s.host2.Release(s.register(6, 0))
		l := s.register(7, 0)
		faketime.Sleep(time.Second)
		s.mustFind(memberOf(l, 7))

		s.host2.Release(l)
		synctest.Wait()
		s.link.SetPartitioned(true) // before it withdraws the report
		s.mustFind(lockd.MemberProcess{})
		s.link.SetPartitioned(false)
	})
}
