package cluster

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// simulateComparison runs a test on three voters and the given number of relayed hosts. The state
// changes all the time.
func simulateComparison(t *testing.T, relayed int, test func(s *simulation, leader *simHost, followers []*simHost)) {
	options := func(o *simOptions) { o.spares, o.ttl, o.goneAfter = NoSpares, state.DefaultTTL, time.Hour }
	simulateFault(t, 3+relayed, options, func(s *simulation, hosts []*simHost) {
		leader, followers := s.settle()
		s.createLostFile(hosts)
		s.writePause.Store(int64(500 * time.Millisecond))
		test(s, leader, followers)
	})
}

// corruptState flips a bit in a host's memory.
func (s *simulation) corruptState(h *simHost) {
	s.history.hasLostEntries.Store(true)
	checkpoints := &h.node().replica.checkpoints
	s.observe()
	// These mutexes order the write before the reads of the goroutines that hash the state.
	h.daemon.mu.Lock()
	defer h.daemon.mu.Unlock()
	checkpoints.hashMu.Lock()
	defer checkpoints.hashMu.Unlock()
	h.node().replica.view().Lookup(state.Root, lostFile).Perm ^= 1
}

// awaitOnlyExit checks that one host stops as diverged, and that the others keep their sessions.
func (s *simulation) awaitOnlyExit(wrong *simHost) {
	sessions := map[*simHost]uint64{}
	for _, h := range s.hosts {
		sessions[h] = h.daemon.currentSession()
	}
	s.within(s.options.ttl/2, "the exit of "+wrong.name, wrong.isDown)
	if err := checkNotDiverged(wrong.disk.dir); !errors.Is(err, ErrDiverged) {
		s.fail("the next start of %s returns %v, want ErrDiverged", wrong, err)
	}
	s.pause(2 * s.options.ttl)
	for h, was := range sessions {
		now := h.daemon.currentSession()
		if h != wrong && (now == 0 || (was != 0 && now != was)) {
			s.fail("%s has session %d, and had session %d", h, now, was)
		}
	}
}

func TestOnlyTheHostThatDiffersStops(t *testing.T) {
	for _, role := range []string{"leader", "voter", "relayed"} {
		t.Run(role, func(t *testing.T) {
			simulateComparison(t, 1, func(s *simulation, leader *simHost, followers []*simHost) {
				wrong := map[string]*simHost{"leader": leader, "voter": followers[0], "relayed": s.hosts[3]}[role]
				s.corruptState(wrong)
				s.awaitOnlyExit(wrong)
				for _, h := range s.hosts {
					if h != wrong && h.daemon.wasQuarantined.Load() {
						s.fail("%s was in quarantine, although a majority shares its state", h)
					}
				}
			})
		})
	}
}

func TestHostThatStartsWithAnotherStateNeverBecomesReady(t *testing.T) {
	simulateComparison(t, 0, func(s *simulation, _ *simHost, followers []*simHost) {
		wrong := followers[0]
		s.split([]*simHost{wrong}, s.otherVoters(wrong))
		s.corruptState(wrong)
		must(t, wrong.node().Snapshot())
		wrong.kill()
		s.pause(s.options.ttl)

		wrong.start()
		s.within(commitLimit, "the start", func() bool { return wrong.node() != nil })
		node := wrong.node()
		s.network.Heal()
		s.within(commitLimit, "the exit", wrong.isDown)
		if node.IsReady() || !errors.Is(node.Err(), ErrDiverged) {
			s.fail("ready = %v and error = %v, want false and ErrDiverged", node.IsReady(), node.Err())
		}
	})
}

// While the third voter is down, nobody can tell which of two voters is right.
func TestQuarantineLastsUntilAMajorityDecides(t *testing.T) {
	for _, role := range []string{"leader", "follower"} {
		t.Run("wrong-"+role, func(t *testing.T) {
			simulateComparison(t, 0, func(s *simulation, leader *simHost, followers []*simHost) {
				follower, absent := followers[0], followers[1]
				wrong := map[string]*simHost{"leader": leader, "follower": follower}[role]
				absent.kill()
				s.corruptState(wrong)
				s.within(s.options.ttl, "the quarantine", follower.daemon.wasQuarantined.Load)

				s.pause(3 * s.options.ttl)
				if follower.isDown() || follower.daemon.currentSession() != 0 || leader.daemon.currentSession() == 0 {
					s.fail("want both hosts to run, and only the leader to have a lease")
				}
				s.awaitCommit(commitLimit)
				follower.node().ReadIndex(func(_ uint64, err error) {
					if !errors.Is(err, ErrQuarantined) {
						s.fail("a linearizable read returns %v, want ErrQuarantined", err)
					}
				})
				for h, other := range map[*simHost]*simHost{leader: follower, follower: leader} {
					if got := h.node().Status().DiffersFrom; !slices.Equal(got, []string{other.name}) {
						s.fail("%s differs from %v, want %s", h, got, other)
					}
				}

				absent.start()
				s.within(commitLimit, "the third voter", func() bool { return absent.node() != nil && absent.node().IsReady() })
				s.awaitOnlyExit(wrong)
			})
		})
	}
}

func TestReloadOfTheLeaderDoesNotEndAQuarantine(t *testing.T) {
	simulateComparison(t, 0, func(s *simulation, leader *simHost, followers []*simHost) {
		wrong := followers[0]
		followers[1].kill()
		s.corruptState(wrong)
		s.pause(3 * s.options.ttl)

		signal(leader.daemon.takeOver)
		s.pause(3 * s.options.ttl)
		if leader.daemon.wasQuarantined.Load() || leader.daemon.currentSession() == 0 || wrong.daemon.currentSession() != 0 {
			s.fail("the hosts have swapped sides")
		}
		if got := s.leader(); got != leader {
			s.fail("the leader is %v, want %s", got, leader)
		}
	})
}

// quarantineFollower stops one follower and corrupts the memory of the other, which it returns.
func (s *simulation) quarantineFollower(followers []*simHost) *simHost {
	wrong := followers[0]
	followers[1].kill()
	s.corruptState(wrong)
	s.pause(3 * s.options.ttl)
	if !wrong.node().IsQuarantined() {
		s.fail("%s is not in quarantine", wrong)
	}
	return wrong
}

func TestLeadershipIsNotPassedToAHostThatDiffers(t *testing.T) {
	simulateComparison(t, 0, func(s *simulation, leader *simHost, followers []*simHost) {
		wrong := s.quarantineFollower(followers)
		term := leader.node().Status().Term
		leader.node().PrepareForReload()
		leader.node().leadershipManager.yieldTo([]raft.ServerID{wrong.id}, "its disk is full")
		s.pause(s.options.ttl)
		if got := leader.node().Status().Term; got != term {
			s.fail("the term is %d, want still %d", got, term)
		}
	})
}

func TestQuarantineOutlastsTheDaemon(t *testing.T) {
	for name, replaceDaemon := range map[string]func(h *simHost){
		"restart": func(h *simHost) { h.kill(); h.start() },
		"reload":  func(h *simHost) { signal(h.daemon.takeOver) },
	} {
		t.Run(name, func(t *testing.T) {
			simulateComparison(t, 0, func(s *simulation, leader *simHost, followers []*simHost) {
				wrong := s.quarantineFollower(followers)
				previous := wrong.node()
				must(t, previous.Snapshot())
				s.split([]*simHost{wrong}, s.otherVoters(wrong))
				replaceDaemon(wrong)
				s.within(commitLimit, "the next daemon", func() bool { return wrong.node() != nil && wrong.node() != previous })
				if !wrong.node().IsQuarantined() {
					s.fail("%s has forgotten its quarantine", wrong)
				}

				s.network.Heal()
				s.within(commitLimit, "the election of "+wrong.name, func() bool {
					_ = leader.node().replica.raft.LeadershipTransfer(transferTimeout) // retried
					return s.leader() == wrong
				})
				s.pause(3 * s.options.ttl)
				if leader.daemon.wasQuarantined.Load() || leader.daemon.currentSession() == 0 || wrong.daemon.currentSession() != 0 {
					s.fail("the hosts have swapped sides")
				}
				if got := s.leader(); got != leader {
					s.fail("the leader is %v, want %s", got, leader)
				}
			})
		})
	}
}

func TestQuarantineEndsIfARestartRepairsTheState(t *testing.T) {
	options := func(o *simOptions) {
		o.goneAfter = time.Hour
		o.limits = storage.Limits{} // by default, no snapshot is taken this early
	}
	simulateFault(t, 3, options, func(s *simulation, hosts []*simHost) {
		_, followers := s.settle()
		s.createLostFile(hosts)
		s.writePause.Store(int64(500 * time.Millisecond))
		repaired := s.quarantineFollower(followers)
		repaired.kill()
		repaired.start()
		s.within(commitLimit, "a session", func() bool { return repaired.daemon.currentSession() != 0 })
		if index := repaired.node().Identity().QuarantinedAt; index != 0 {
			s.fail("the data directory still records a quarantine at entry %d", index)
		}
	})
}

func TestAgreementOnAnEarlierStateDoesNotEndAQuarantine(t *testing.T) {
	simulateComparison(t, 0, func(s *simulation, leader *simHost, followers []*simHost) {
		s.pause(s.options.ttl)
		checkpoints := &leader.node().replica.checkpoints
		index, _ := checkpoints.newest.get()
		earlier := checkpoints.startDigest(index)

		wrong := s.quarantineFollower(followers)
		wrong.node().arbiter.pollVoters(context.Background(), earlier, digestVote{})
		if !wrong.node().IsQuarantined() {
			s.fail("the quarantine has ended")
		}
	})
}

func TestLeaderThatAbstainsCausesNoQuarantine(t *testing.T) {
	simulateComparison(t, 0, func(s *simulation, leader *simHost, followers []*simHost) {
		followers[1].kill()
		s.pause(s.options.ttl)
		node := followers[0].node()
		index, _ := node.replica.checkpoints.newest.get()
		s.history.hasLostEntries.Store(true) // the mismatch is not a false alarm
		node.arbiter.noteComparison(raft.ServerID(leader.node().id()), index, true)
		leader.node().replica.checkpoints.clear() // as after a restart

		node.arbiter.pollVoters(context.Background(), node.replica.checkpoints.startDigest(index), digestVote{})
		if followers[0].daemon.wasQuarantined.Load() {
			s.fail("%s went into quarantine", followers[0])
		}
	})
}

func TestIdleClusterRarelyComparesStates(t *testing.T) {
	simulateComparison(t, 1, func(s *simulation, _ *simHost, _ []*simHost) {
		comparisons := &s.hosts[3].node().comparer.comparisons
		countComparisons := func() uint64 {
			before := comparisons.Load()
			s.pause(minIdlePause / 2)
			return comparisons.Load() - before
		}
		busy := countComparisons()
		s.writePause.Store(0)
		s.pause(s.options.ttl) // until the short sessions of the last writes have expired
		if idle := countComparisons(); busy < 5 || idle > 1 {
			s.fail("%d comparisons while busy and %d while idle, want at least 5 and at most 1", busy, idle)
		}
	})
}
