package cluster

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// These tests check that a cluster manages itself while disks fill up and machines come and go.
// Random runs inject the same faults.

// turnMinorityOff powers off a minority of the voters. It then waits roughly until the leader is
// due to demote them.
func (r *randomRun) turnMinorityOff(*simHost) {
	if leader := r.leader(); leader != nil {
		followers := r.otherVoters(leader)
		for _, h := range followers[:len(followers)/2] {
			h.powerOff()
		}
		r.pause(r.options.ttl + r.options.goneAfter + r.anyTime())
	}
}

// fillLeader fills the leader's disk, and waits until shortly before the leader would transfer
// leadership.
func (r *randomRun) fillLeader(*simHost) {
	if leader := r.leader(); leader != nil {
		leader.disk.setTrouble(diskLacksRoom)
		r.pause(fullCheckPeriod)
	}
}

// fillLeadersDisk checks that a leader with a full disk transfers leadership, so that the other
// hosts can grow the state again.
func fillLeadersDisk(s *simulation) bool {
	var full *simHost
	if !s.outliveLeader(defaultLeaderTimeout, func(h *simHost) { full = h; h.disk.setTrouble(diskLacksRoom) }) {
		return false
	}
	limit := s.promptly(2 * fullCheckPeriod)
	// The leader may be rate-limited by a transfer earlier in a random run.
	if last := full.node().leadershipManager.lastYield.Load(); last != nil {
		limit += max(time.Until(last.Add(sessionsPerYield*s.options.ttl)), 0)
	}
	s.within(limit, "another leader", func() bool { return s.leader() != nil && s.leader() != full })

	// Each relay on a host's path can delay the news by a second (see replication.FollowerStream).
	s.within(s.promptly(time.Duration(len(s.hosts))*time.Second), "room on the other hosts", func() bool {
		return !slices.ContainsFunc(s.hosts, func(h *simHost) bool {
			n := h.node()
			return h != full && n != nil && !h.isRemoved() && n.CheckSpace() != nil
		})
	})
	return true
}

// awaitVoters waits until the leader reports the given number of voters and failure tolerance.
func (s *simulation) awaitVoters(limit time.Duration, voters, tolerance int) {
	s.t.Helper()
	s.within(limit, "the voters and the failure tolerance", func() bool {
		l := s.leader()
		return l != nil && len(l.node().roster.voters()) == voters && l.node().FailureTolerance() == tolerance
	})
}

func TestVotersThatAreGoneLoseTheirVotes(t *testing.T) {
	simulateFault(t, 5, fiveVoters, func(s *simulation, h []*simHost) {
		s.awaitVoters(0, 5, 2)
		h[4].powerOff()
		s.pause(3 * goneAfter)
		s.awaitVoters(0, 5, 1) // shrinking to four voters would not help
		h[3].powerOff()
		s.pause(goneAfter)
		s.awaitVoters(0, 5, 0)
		s.awaitVoters(goneAfter, 3, 1)
		h[2].powerOff()
		s.pause(3 * goneAfter)
		s.awaitVoters(0, 3, 0)
		s.awaitCommit(commitLimit)
		for _, returning := range h {
			returning.start()
		}
		s.awaitVoters(commitLimit, 5, 2)
	})
}

// Voters d and e stop first, and are demoted while they are down. Voters a, b and c stop later.
// Then c, d and e restart. They form a majority of the original five voters, but must not elect a
// leader, because only one of them is still a voter.
func TestLastVotersAreNeededAfterASlowShutdown(t *testing.T) {
	simulateFault(t, 5, fiveVoters, func(s *simulation, h []*simHost) {
		h[3].powerOff()
		h[4].powerOff()
		s.awaitVoters(2*goneAfter, 3, 1)
		s.awaitCommit(commitLimit)
		for _, last := range h[:3] {
			last.powerOff()
		}
		for _, first := range h[2:] {
			first.start()
		}
		s.pause(commitLimit)
		for _, waiting := range h[2:] {
			if c := waiting.node().Contact(); s.leader() != nil || len(c.Missing) != 2 || c.Missing[0][0] != 'a' || c.Missing[1][0] != 'b' {
				s.fail("%s misses %q, and the leader is %v", waiting, c, s.leader())
			}
		}
		h[1].start()
		s.awaitCommit(commitLimit)
	})
}

func TestFormerLeaderThatAnswersIsNotMissing(t *testing.T) {
	simulateFault(t, 4, fiveVoters, func(s *simulation, h []*simHost) {
		h[2].powerOff()
		h[3].powerOff()
		s.within(commitLimit, "the loss of contact", func() bool { return !h[1].node().Contact().LostAt.IsZero() })
		for range 50 {
			if c := h[1].node().Contact(); len(c.Missing) != 2 || strings.HasPrefix(c.String(), "a ") || h[1].node().FailureTolerance() != 0 {
				s.fail("b misses %s", c)
			}
			s.pause(200 * time.Millisecond)
		}
	})
}

func TestLeaderKeepsContactWhileItHandsOver(t *testing.T) {
	slowDisks := func(o *simOptions) { o.disk = 20 * time.Millisecond }
	simulateFault(t, 3, slowDisks, func(s *simulation, h []*simHost) {
		former := s.leader().node()
		s.pause(2 * lostContactFactor * defaultLeaderTimeout)
		s.goroutines.Go(former.leadershipManager.transferLeadership)
		for range 1000 {
			if lostAt := former.Contact().LostAt; !lostAt.IsZero() {
				s.fail("the former leader says that it has had no contact for %v", time.Since(lostAt))
			}
			s.pause(time.Millisecond)
		}
		if former.replica.isLeading() {
			s.fail("the leader has not handed over")
		}
	})
}

func TestFullLeaderStaysIfNoVoterHasSpace(t *testing.T) {
	simulateFault(t, 4, nil, func(s *simulation, h []*simHost) {
		h[1].disk.setTrouble(diskLacksRoom)
		h[2].kill()
		h[2].isWitness = true
		h[2].start()
		s.settle()
		term := h[0].node().replica.raft.CurrentTerm()
		h[0].disk.setTrouble(diskLacksRoom)
		s.pause(time.Minute)
		if h[0].node().replica.raft.CurrentTerm() != term || h[3].node().CheckSpace() == nil {
			s.fail("%s leads, and the spare has room: %v", s.leader(), h[3].node().CheckSpace())
		}
		h[1].disk.setTrouble(diskWorks)
		s.within(2*reserveCheckPeriod, "the leader with room", func() bool { return s.leader() == h[1] })
	})
}

// A dead host's session must expire even if leadership keeps moving because of full disks. In this
// test, each new leader's disk fills up while the previous leader's disk recovers.
func TestDisksThatFillInTurnLetSessionsExpire(t *testing.T) {
	simulateFault(t, 4, func(o *simOptions) { o.ttl = 20 * time.Second }, func(s *simulation, h []*simHost) {
		leader, _ := s.settle()
		leader.disk.setTrouble(diskLacksRoom)
		h[3].powerOff()
		var changes []time.Time
		s.within(8*s.options.ttl, "three transfers", func() bool {
			if next := s.leader(); next != nil && next != leader {
				changes = append(changes, time.Now())
				leader.disk.setTrouble(diskWorks)
				next.disk.setTrouble(diskLacksRoom)
				leader = next
			}
			return len(changes) == 3
		})
		for i := range 2 {
			if gap := changes[i+1].Sub(changes[i]); gap < sessionsPerYield*s.options.ttl-time.Second {
				s.fail("two transfers within %v", gap)
			}
		}
		if leader.node().roster.hasSession(string(h[3].id)) {
			s.fail("the dead host has a session")
		}
	})
}

// A host uses the leader as its relay, and the leader fails. While the voters elect a new leader,
// the host must not contact the failed leader again, which would cost it a second timeout.
func TestRelayedHostFollowsTheNextLeaderPromptly(t *testing.T) {
	simulateFault(t, 4, func(o *simOptions) { o.spares = NoSpares }, func(s *simulation, h []*simHost) {
		s.settle()
		relay := h[slices.IndexFunc(h, func(o *simHost) bool { return string(o.id) == h[3].node().relayState.relayID() })]
		if leader := s.leader(); leader != relay {
			must(t, leader.node().replica.raft.LeadershipTransferToServer(transferTimeout, relay.id))
		}
		s.settle()
		relay.powerOff()
		s.awaitCommit(commitLimit)
		s.awaitCatchUp(s.promptly(2*maxLinkPause), h[3])
	})
}

// A leader's renewal entry carries a reading of its clock. If the entry reached the log late, by way
// of the next leader, a lock delay could start from that old reading and end early.
func TestDeposedLeaderDoesNotForwardItsRenewalEntry(t *testing.T) {
	simulateFault(t, 3, func(*simOptions) {}, func(s *simulation, h []*simHost) {
		leader, _ := s.settle()
		deposed := h[(slices.Index(h, leader)+1)%len(h)].node().replica
		const stamp = 12345

		// The router learns of a lost leadership before the expirer does.
		deposed.expirer.StartLeading(deposed.machine.View)
		for session := range deposed.view().Sessions() {
			deposed.expirer.Renew(session.ID, stamp)
		}
		time.Sleep(s.options.ttl / 10)
		deposed.expirer.StopLeading()
		s.awaitCommit(commitLimit)

		for session := range leader.node().replica.view().Sessions() {
			if session.Stamp == stamp {
				s.fail("the deposed leader's entry renewed session %d", session.ID)
			}
		}
	})
}
