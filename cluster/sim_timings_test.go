package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/timings"
)

// The tests in this file check the figures of cmd/manual/production.md in simulated time.

func cutOffHost(h *simHost)   { h.sim.split([]*simHost{h}, h.sim.hosts) }
func failHostDisk(h *simHost) { h.disk.setTrouble(diskFailsWrite) }
func hangHostDisk(h *simHost) { h.disk.setTrouble(diskHangs) }

// The manual says how long an election usually takes. A split vote makes it longer, so the test
// compares the median of several.
func TestDocumentedTimingsOfAnElection(t *testing.T) {
	afterFailure := timings.Read(t, "up to # s if the machine or its network fails")
	for _, test := range []struct {
		name  string
		fail  func(*simHost)
		limit time.Duration
	}{
		{"the daemon exits", (*simHost).kill, time.Second}, // "a fraction of a second"
		{"the machine fails", (*simHost).powerOff, afterFailure},
		{"the network fails", cutOffHost, afterFailure},
		{"the disk hangs", hangHostDisk, timings.Read(t, "up to # s if its disk hangs")},
	} {
		t.Run(test.name, func(t *testing.T) {
			const elections = 5
			var durations []time.Duration
			for i := range elections {
				// Spread the failures over the 2 s between two renewals, which an idle leader writes.
				delay := time.Duration(i) * 2 * time.Second / elections
				durations = append(durations, timeElection(t, delay, test.fail))
			}
			slices.Sort(durations)
			if median := durations[elections/2]; median > test.limit {
				t.Errorf("elections took %v, want a median of at most %v", durations, test.limit)
			}
		})
	}
}

// timeElection makes the leader of three hosts fail after a delay, and returns how long it takes
// until another host leads.
func timeElection(t *testing.T, delay time.Duration, fail func(*simHost)) (took time.Duration) {
	simulateFault(t, 3, func(o *simOptions) { o.ttl = state.DefaultTTL }, func(s *simulation, _ []*simHost) {
		leader, _ := s.settle()
		s.pause(delay)
		fail(leader)
		took = s.within(commitLimit, "another leader", func() bool { return s.leader() != nil && s.leader() != leader })
	})
	return took
}

func TestDocumentedTimingsOfTheShortestSessions(t *testing.T) {
	oneFailure := timings.Read(t, "| the leader's machine, network or disk fails | # s |")
	oneHang := timings.Read(t, "| the leader's disk hangs | # s |")
	twoFailures := timings.Read(t, "| two such failures at once | # s |")
	if oneFailure != shortestTTL || oneHang != hangTTL {
		t.Errorf("the manual says %v and %v, but the random runs use %v and %v", oneFailure, oneHang, shortestTTL, hangTTL)
	}

	for _, test := range []struct {
		name string
		fail func(*simHost)
		ttl  time.Duration
	}{
		{"the machine fails", (*simHost).powerOff, oneFailure},
		{"the network fails", cutOffHost, oneFailure},
		{"the disk fails", failHostDisk, oneFailure},
		{"the disk hangs", hangHostDisk, oneHang},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulateFault(t, 3, func(o *simOptions) { o.ttl = test.ttl }, func(s *simulation, _ []*simHost) {
				leader, followers := s.settle()
				s.checkSessionsSurvive(followers, func() { test.fail(leader) })
			})
		})

		// The second host may be the one that would have been elected, so try each of them.
		for second := range 4 {
			t.Run(fmt.Sprintf("%s, also on follower %d", test.name, second), func(t *testing.T) {
				simulateFault(t, 5, func(o *simOptions) { o.voters, o.ttl = 5, twoFailures }, func(s *simulation, _ []*simHost) {
					leader, followers := s.settle()
					healthy := slices.Concat(followers[:second], followers[second+1:])
					s.checkSessionsSurvive(healthy, func() {
						test.fail(leader)
						test.fail(followers[second])
					})
				})
			})
		}
	}
}

// checkSessionsSurvive causes a failure at the worst time, just before a renewal, and checks that
// the given hosts keep their sessions.
func (s *simulation) checkSessionsSurvive(hosts []*simHost, fail func()) {
	s.t.Helper()
	s.within(s.options.ttl, "a renewal that is almost due", hosts[0].daemon.isAboutToRenew)
	sessions := map[*simHost]uint64{}
	for _, h := range hosts {
		sessions[h] = h.daemon.currentSession()
	}

	fail()
	s.pause(2 * s.options.ttl)
	for h, session := range sessions {
		if session == 0 || h.daemon.currentSession() != session {
			s.fail("%s has lost its session of %v", h, s.options.ttl)
		}
	}
	s.pause(0)
}

func (d *simDaemon) isAboutToRenew() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	ttl := d.sim.options.ttl
	sinceRenewal := simLease(ttl) - time.Until(d.leaseEnd)
	return sinceRenewal >= ttl/5-50*time.Millisecond
}
