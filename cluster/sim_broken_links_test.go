package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/simnet"
	"github.com/lockfs/lockfs/tests/support/timings"
)

// These tests cover links that half work. Random runs inject the same faults.

// setWrongMTU makes a host's full packets vanish, and has some host propose an entry that needs them.
func (r *randomRun) setWrongMTU(h *simHost) {
	if r.options.seed%2 == 0 {
		r.network.ImitateTLS()
	}
	r.network.SetWrongMTU(h.ip)
	r.proposeLargeEntry(r.anyHost())
	r.victims = []*simHost{h}
}

func (r *randomRun) forgetConnection(h *simHost) {
	if !h.isDown() {
		process := h.daemon.process
		process.ForgetConnection(r.random.IntN(process.CountConnections() + 1))
	}
}

// proposeLargeEntry makes a host propose an entry that fills several packets. Like lockd, it repeats
// the entry until it is committed, or the host's session ends. The result reports whether it is.
func (s *simulation) proposeLargeEntry(h *simHost) (isCommitted func() bool) {
	committed := make(chan struct{})
	if d, n := h.daemon, h.node(); n != nil {
		session := d.currentSession()
		s.goroutines.Go(func() {
			for session != 0 && d.currentSession() == session && d.node.Load() == n {
				result := make(chan error, 1)
				n.Propose(sessionEntry("write"+strings.Repeat("x", 4<<10), s.nonces.Add(1), time.Second), func(err error) { result <- err })
				if <-result == nil {
					close(committed)
					return
				}
				time.Sleep(10 * time.Millisecond)
			}
		})
	}
	return func() bool {
		select {
		case <-committed:
			return true
		default:
			return false
		}
	}
}

// checkCommandsSurvive causes a failure just before a renewal, and checks that `lockfs run` would not
// terminate a command on the given hosts.
func (s *simulation) checkCommandsSurvive(hosts []*simHost, untilSIGTERM time.Duration, fail func()) {
	s.t.Helper()
	s.within(s.options.ttl, "a renewal that is almost due", hosts[0].daemon.isAboutToRenew)
	fail()
	var oldest time.Duration
	for end := time.Now().Add(2 * s.options.ttl); time.Now().Before(end); s.pause(observePeriod) {
		for _, h := range hosts {
			if oldest = max(oldest, h.daemon.renewalAge()); oldest >= untilSIGTERM {
				s.fail("the last renewal of %s is %v old", h, oldest)
			}
		}
	}
	s.t.Logf("the oldest renewal was %v old", oldest)
}

func readTimeUntilSIGTERM(t *testing.T) time.Duration {
	return timings.Read(t, "| # s | `lockfs run` sends SIGTERM")
}

func useDefaultTTL(o *simOptions) { o.ttl = state.DefaultTTL }

func TestHealthyHostsOutliveAWrongMTU(t *testing.T) {
	t.Run("with TLS", func(t *testing.T) { checkWrongMTUs(t, (*simnet.Network).ImitateTLS) })
	t.Run("without TLS", func(t *testing.T) { checkWrongMTUs(t, func(*simnet.Network) {}) })
}

func checkWrongMTUs(t *testing.T, prepare func(*simnet.Network)) {
	untilSIGTERM := readTimeUntilSIGTERM(t)
	const leader, follower, otherFollower = 0, 1, 2
	for _, test := range []struct {
		name                   string
		voters, faulty, writer int
		writePause             time.Duration // between each host's small entries; 0 means none
	}{
		{"the leader's, which writes", 3, leader, leader, 0},
		{"the leader's, while a follower writes", 3, leader, follower, 0},
		{"the leader's, while a busy follower writes", 3, leader, follower, 500 * time.Millisecond},
		{"the leader's among five voters", 5, leader, leader, 0},
		{"a follower's, which writes", 3, follower, follower, 0},
		{"a follower's, while another writes", 3, follower, otherFollower, 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			options := func(o *simOptions) { o.voters, o.spares, o.ttl = test.voters, NoSpares, state.DefaultTTL }
			simulateFault(t, test.voters, options, func(s *simulation, _ []*simHost) {
				prepare(s.network)
				first, followers := s.settle()
				hosts := append([]*simHost{first}, followers...)
				healthy := slices.Delete(slices.Clone(hosts), test.faulty, test.faulty+1)

				s.writePause.Store(int64(test.writePause))
				s.pause(2 * time.Second)

				var isCommitted func() bool
				s.checkCommandsSurvive(healthy, untilSIGTERM, func() {
					s.network.SetWrongMTU(hosts[test.faulty].ip)
					isCommitted = s.proposeLargeEntry(hosts[test.writer])
				})
				if test.writer != test.faulty && !isCommitted() {
					s.fail("the large entry of a healthy host is not committed")
				}
				if isReplaced := s.leader() != first; isReplaced != (test.faulty == leader) {
					s.fail("the leader was %s, and is %s", first, s.leader())
				}
				s.within(s.promptly(0), "another large entry", s.proposeLargeEntry(healthy[0]))
			})
		})
	}
}

// A follower's large entry never arrives, so small ones keep lengthening the logs. On slow disks,
// many of them fit into the time that the successor needs to store its vote.
func TestWrongMTUCostsOneElectionOnSlowDisks(t *testing.T) {
	syncTime := timings.Read(t, "| the leader fails, or a host restarts or reloads | # s |")
	simulateSlowDisks(t, 3, syncTime, largeSegment, func(r slowRun) {
		r.writePause.Store(int64(300 * time.Millisecond))
		r.pause(2 * time.Second)
		term := r.leader.node().replica.raft.CurrentTerm()
		r.network.SetWrongMTU(r.leader.ip)
		r.proposeLargeEntry(r.followers[0])

		var next *simHost
		took := r.within(commitLimit, "a leader in a later term", func() bool {
			next = r.simulation.leader()
			return next != nil && next.node().replica.raft.CurrentTerm() > term
		})
		t.Logf("elected after %v", took)
		if terms := next.node().replica.raft.CurrentTerm() - term; next == r.leader || terms > 1 {
			r.fail("%s leads after %d elections, want another host than %s after one", next, terms, r.leader)
		}
	})
}

// Votes are small, and the former leader has the longest log, so it can win raft's own election.
func TestHostWithAWrongMTUStepsAsideBeforeItsFirstCommit(t *testing.T) {
	simulateFault(t, 3, useDefaultTTL, func(s *simulation, _ []*simHost) {
		leader, followers := s.settle()
		r := leader.node().replica.raft
		term := r.CurrentTerm()
		s.network.SetWrongMTU(leader.ip)
		s.proposeLargeEntry(leader)
		s.within(commitLimit, "the leader steps aside", func() bool { return r.State() != raft.Leader })

		s.goroutines.Go(func() { r.StartElection(defaultLeaderTimeout, func(uint64) {}) })
		s.within(commitLimit, "a later term", func() bool { return r.CurrentTerm() > term })
		s.within(commitLimit, "another leader", func() bool { return slices.Contains(followers, s.leader()) })
	})
}

// The padded heartbeats block the leader's only connection to one follower, and TLS prevents a new
// one. A spare connection to the other follower keeps the leader in office.
func TestWrongMTUNeedsNoConnectionToHandOver(t *testing.T) {
	untilSIGTERM := readTimeUntilSIGTERM(t)
	simulateFault(t, 3, useDefaultTTL, func(s *simulation, _ []*simHost) {
		s.network.ImitateTLS()
		leader, followers := s.settle()
		writer, other := followers[0], followers[1]
		writer.daemon.process.ResetConnections()
		for range 3 { // concurrent calls fill raft's pool
			r := leader.node().replica.raft
			s.goroutines.Go(func() { r.DoFullPacketsPass(1, []raft.ServerID{other.id}, fullPacketTimeout) })
		}
		s.pause(2 * time.Second)

		// This is the worst case: the writer's link falls silent just before a renewal.
		s.checkCommandsSurvive([]*simHost{writer, other}, untilSIGTERM, func() {
			s.network.SetWrongMTU(leader.ip)
			writer.node().Propose(sessionEntry("write", s.nonces.Add(1), time.Second), func(error) {})
			s.pause(10 * time.Millisecond)
			s.proposeLargeEntry(writer)
		})
		if s.leader() == leader {
			s.fail("%s is still the leader", leader)
		}
	})
}

// One voter is down, and another has the wrong MTU. They could not replace the leader.
func TestLeaderStaysIfNoOtherCanBeElected(t *testing.T) {
	untilSIGTERM := readTimeUntilSIGTERM(t)
	simulateFault(t, 3, useDefaultTTL, func(s *simulation, _ []*simHost) {
		leader, followers := s.settle()
		term := leader.node().replica.raft.CurrentTerm()
		s.checkCommandsSurvive([]*simHost{leader}, untilSIGTERM, func() {
			followers[0].powerOff()
			s.network.SetWrongMTU(followers[1].ip)
		})
		if now := leader.node().replica.raft.CurrentTerm(); now != term {
			s.fail("the term is %d, want %d", now, term)
		}
	})
}

// No entry is large, but the dead host's overdue renewal makes each leader test its packets.
func TestDeadHostExpiresIfMostVotersHaveAWrongMTU(t *testing.T) {
	for _, faulty := range []int{2, 3} {
		for _, ttl := range []time.Duration{state.DefaultTTL, time.Minute} {
			t.Run(fmt.Sprintf("%d voters, TTL %v", faulty, ttl), func(t *testing.T) {
				simulateFault(t, 4, func(o *simOptions) { o.spares, o.ttl = NoSpares, ttl }, func(s *simulation, hosts []*simHost) {
					s.settle()
					for _, h := range hosts[:faulty] {
						s.network.SetWrongMTU(h.ip)
					}
					session := hosts[3].daemon.currentSession()
					hosts[3].powerOff()
					took := s.within(6*ttl, "the end of the dead host's session", func() bool {
						return hosts[0].node().replica.machine.View().HostOf(session) == ""
					})
					t.Logf("expired after %v", took)
				})
			})
		}
	}
}

func TestForgottenConnectionIsNotTakenForAWrongMTU(t *testing.T) {
	simulateFault(t, 3, useDefaultTTL, func(s *simulation, _ []*simHost) {
		leader, followers := s.settle()
		for c := leader.daemon.process.CountConnections() - 1; c >= 0; c-- {
			leader.daemon.process.ForgetConnection(c)
			if !leader.node().replica.raft.DoFullPacketsPass(2, []raft.ServerID{followers[0].id, followers[1].id}, fullPacketTimeout) {
				s.fail("full packets seem to vanish when connection %d is forgotten", c)
			}
			s.network.Heal()
			s.pause(time.Second)
		}
	})
}

// The cluster has a leader, two more voters and a relayed host. Each connection of the leader, and
// then of the relayed host, gets its turn.
func TestHostsOutliveAForgottenConnection(t *testing.T) {
	untilSIGTERM := readTimeUntilSIGTERM(t)
	simulateFault(t, 4, func(o *simOptions) { o.spares, o.ttl = NoSpares, state.DefaultTTL }, func(s *simulation, hosts []*simHost) {
		leader, _ := s.settle()
		for _, h := range []*simHost{leader, hosts[3]} {
			// Start with the newest, so that its replacement does not shift the others.
			for c := h.daemon.process.CountConnections() - 1; c >= 0; c-- {
				s.checkCommandsSurvive(hosts, untilSIGTERM, func() { h.daemon.process.ForgetConnection(c) })
				s.network.Heal()
			}
		}
	})
}

func TestHostsOutliveAFirewallThatForgetsEverything(t *testing.T) {
	untilSIGTERM := readTimeUntilSIGTERM(t)
	for i := range 3 {
		t.Run(fmt.Sprint("host ", i), func(t *testing.T) {
			simulateFault(t, 3, useDefaultTTL, func(s *simulation, hosts []*simHost) {
				s.settle()
				s.checkCommandsSurvive(hosts, untilSIGTERM, func() {
					for c := range hosts[i].daemon.process.CountConnections() {
						hosts[i].daemon.process.ForgetConnection(c)
					}
				})
			})
		})
	}
}

func TestDistantVotersElectALeader(t *testing.T) {
	untilSIGTERM := readTimeUntilSIGTERM(t)
	roundTrip := timings.Read(t, "| two voters | # s |")
	simulateFault(t, 3, useDefaultTTL, func(s *simulation, hosts []*simHost) {
		for _, h := range hosts {
			s.network.SetDistance(h.ip, roundTrip/2)
		}
		leader, followers := s.settle()
		s.checkCommandsSurvive(followers, untilSIGTERM, leader.powerOff)
	})
}

func TestDistantHostUsesTheCluster(t *testing.T) {
	roundTrip := timings.Read(t, "| a nonvoter and the other hosts | # s |")
	for name, spares := range map[string]int{"relayed": NoSpares, "spare": 1} {
		t.Run(name, func(t *testing.T) {
			simulateFault(t, 3, func(o *simOptions) { o.spares, o.ttl = spares, state.DefaultTTL }, func(s *simulation, _ []*simHost) {
				distant := s.addHost()
				s.network.SetDistance(distant.ip, roundTrip)
				s.awaitCatchUp(commitLimit, distant)
				leader, _ := s.settle()

				answers := make(chan error, 1)
				s.goroutines.Go(func() {
					ctx, cancel := context.WithTimeout(context.Background(), 2*roundTrip)
					defer cancel()
					_, err := leader.node().ListHolders(ctx, distant.name, state.Root)
					answers <- err
				})
				s.within(commitLimit, "the answer of the distant host", func() bool { return len(answers) > 0 })
				must(t, <-answers)

				s.checkSessionsSurvive([]*simHost{distant}, leader.powerOff)
			})
		})
	}
}
