package cluster

import (
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
)

// A cluster that takes ten seconds to recover loses all its locks. So each random run ends with one
// ordinary fault, from which the cluster must recover promptly, whatever happened before.

var promptChecks = []struct {
	name string
	run  func(*simulation) (suits bool) // returns false if the check does not apply to this cluster
}{
	{"the leader fails", failLeader},
	{"the leader's disk fails", failLeadersDisk},
	{"the leader's disk hangs", hangLeadersDisk},
	{"a deposed leader's disk fails", failDeposedLeadersDisk},
	{"the disk with the longest log fails", failLongestLogsDisk},
	{"the disk of a needed voter fails", failNeededVotersDisk},
	{"a follower is cut off in a burst", cutFollowerInBurst},
	{"a follower is away for long", keepFollowerAway},
	{"the leader's connections break", breakConnections},
	{"a transfer meets a dead voter", transferBesideDeadVoter},
	{"a spare is many terms ahead", putSpareAhead},
	{"a firewall shuts the leader in", shutLeaderIn},
	{"a snapshot stalls", stallSnapshot},
	{"the leader's disk fills up", fillLeadersDisk},
}

// settle waits until any timeouts caused by earlier faults have expired. It returns the leader and
// the other voters.
func (s *simulation) settle() (leader *simHost, followers []*simHost) {
	s.t.Helper()
	s.writePause.Store(0)
	s.pause(12 * time.Second)
	s.awaitCommit(commitLimit)
	s.awaitCatchUp(commitLimit, s.hosts...)
	s.within(commitLimit, "a leader", func() bool { leader = s.leader(); return leader != nil })
	return leader, s.otherVoters(leader)
}

// promptly returns a tight time limit for the cluster to recover from a fault. The limit is d plus
// enough time for a few dozen messages and disk writes.
func (s *simulation) promptly(d time.Duration) time.Duration {
	return d + 30*(s.options.network+s.options.disk)
}

func proposeEmpty(n *Node, entries int) {
	for range entries {
		n.Propose(state.EncodeEntry(nil), nil)
	}
}

// Sessions survive a leader failure if their TTL is at least shortestTTL. They survive a hang of
// the leader's disk if it is at least hangTTL. cmd/manual/production.md quotes both values.
const (
	shortestTTL = 4 * time.Second
	hangTTL     = 7 * time.Second
)

// outliveLeader checks that the cluster survives a leader failure at a random point between two
// heartbeats. The cluster must commit again within the time limit, and the other hosts must keep
// their sessions. The result is false if there are too few voters to run the check.
func (s *simulation) outliveLeader(limit time.Duration, fail func(leader *simHost)) (suits bool) {
	s.t.Helper()
	leader, followers := s.settle()
	if len(followers) < 2 {
		return false
	}

	s.pause(time.Duration(s.random.Int64N(int64(2 * time.Second))))
	sessions := map[*simHost]uint64{}
	for _, h := range s.hosts {
		if h != leader && !h.isRemoved() {
			sessions[h] = h.daemon.currentSession()
		}
	}

	fail(leader)
	s.awaitCommit(s.promptly(limit))
	s.pause(s.options.ttl)
	for h, session := range sessions {
		if s.options.ttl > limit*4/3 && h.daemon.currentSession() != session {
			s.fail("%s has lost its session of %v with the leader", h, s.options.ttl)
		}
	}
	s.pause(0)
	return true
}

func failLeader(s *simulation) bool {
	return s.outliveLeader(2*defaultLeaderTimeout, (*simHost).powerOff)
}

func failLeadersDisk(s *simulation) bool {
	return s.outliveLeader(2*defaultLeaderTimeout, func(h *simHost) { h.disk.setTrouble(diskFailsWrite) })
}

func hangLeadersDisk(s *simulation) bool {
	return s.outliveLeader((hangFactor+2)*defaultLeaderTimeout, func(h *simHost) { h.disk.setTrouble(diskHangs) })
}

// failDeposedLeadersDisk makes a former leader truncate its log while it cannot append. It must
// catch up promptly once its disk works again, without waiting for a snapshot.
func failDeposedLeadersDisk(s *simulation) bool {
	leader, followers := s.settle()
	if len(followers) < 2 {
		return false
	}
	s.split([]*simHost{leader}, s.hosts)
	proposeEmpty(leader.node(), 50)
	s.within(commitLimit, "another leader", func() bool { return s.leader() != nil && s.leader() != leader })

	leader.disk.setTrouble(diskFailsWrite)
	s.network.Heal()
	s.pause(s.promptly(3 * time.Second))
	leader.disk.setTrouble(diskWorks)
	s.awaitCommit(commitLimit)
	s.awaitCatchUp(s.promptly(5*time.Second), leader)
	return true
}

// failLongestLogsDisk makes the disk of a voter fail while its log is longer than any other. That
// voter can win every election but cannot lead, so it must leave the elections to the others.
func failLongestLogsDisk(s *simulation) bool {
	leader, followers := s.settle()
	if len(followers) < 2 {
		return false
	}
	for _, h := range followers {
		h.kill()
	}
	proposeEmpty(leader.node(), 5)
	s.within(commitLimit, "the loss of the leader", func() bool { return s.leader() == nil })

	leader.disk.setTrouble(diskFailsWrite)
	for _, h := range followers {
		h.start()
	}
	// The voter may win once, because only the next append reveals the failure.
	s.logf("committed after %v", s.awaitCommit(s.promptly(5*defaultLeaderTimeout)))
	return true
}

// failNeededVotersDisk cuts the leader off from two of its four followers, and makes the disk of a
// third one fail. The leader must step down, so that the three healthy followers can elect another.
func failNeededVotersDisk(s *simulation) bool {
	leader, followers := s.settle()
	if len(followers) != 4 {
		return false
	}
	s.split([]*simHost{leader}, followers[:2])
	followers[2].disk.setTrouble(diskFailsWrite)
	s.pause(s.promptly(0))
	s.awaitCommit(commitLimit)
	return true
}

func cutFollowerInBurst(s *simulation) bool {
	leader, followers := s.settle()
	if len(followers) < 2 || s.options.limits.Entries < 2000 {
		return false
	}
	s.split([]*simHost{leader}, followers[:1])
	proposeEmpty(leader.node(), 1500)
	s.awaitCommit(commitLimit)
	s.network.Heal()
	s.awaitCatchUp(s.promptly(2*time.Second), followers[0])
	return true
}

// keepFollowerAway checks that a follower catches up promptly after a long absence. This matters in
// a rolling restart, where the quorum needs each host as soon as it is back.
func keepFollowerAway(s *simulation) bool {
	_, followers := s.settle()
	if len(followers) < 2 {
		return false
	}
	followers[0].kill()
	s.pause(45*time.Second + time.Duration(s.random.Int64N(int64(10*time.Second))))
	followers[0].start()
	s.awaitCatchUp(s.promptly(time.Second), followers[0])
	return true
}

func breakConnections(s *simulation) bool {
	leader, _ := s.settle()
	leader.daemon.process.ResetConnections()
	done := make(chan error, 1)
	leader.daemon.write(leader.node(), func(err error) { done <- err })
	s.within(s.promptly(100*time.Millisecond), "the answer to a write", func() bool { return len(done) > 0 })
	return true
}

func transferBesideDeadVoter(s *simulation) bool {
	leader, followers := s.settle()
	if len(followers) < 2 {
		return false
	}
	// the other hosts keep connections from earlier elections
	leader.daemon.process.ResetConnections()
	s.pause(s.promptly(3 * time.Second))
	followers[0].powerOff()
	s.goroutines.Go(leader.node().leadershipManager.transferLeadership)
	s.within(s.promptly(transferTimeout), "another leader", func() bool { return s.leader() != nil && s.leader() != leader })
	s.awaitCommit(s.promptly(0))
	return true
}

func shutLeaderIn(s *simulation) bool {
	leader, followers := s.settle()
	if len(followers) < 2 {
		return false
	}
	leader.daemon.process.Shut()
	leader.daemon.process.ResetConnections()
	s.within(s.promptly(unreachableTimeout+2*time.Second), "another leader", func() bool { return s.leader() != nil && s.leader() != leader })
	return true
}

// putSpareAhead moves a spare to a much later term than the leader's, and checks that the cluster
// recovers promptly. A former voter can reach such a term by losing many elections.
func putSpareAhead(s *simulation) bool {
	leader, followers := s.settle()
	for _, h := range s.hosts {
		if _, isConfigured := leader.node().roster.configuredServer(h.id); isConfigured && h != leader && !slices.Contains(followers, h) {
			_, err := h.node().replica.trans.InjectRequest(&raft.AppendEntriesRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: leader.node().replica.raft.CurrentTerm() + 30,
			}, time.Second)
			must(s.t, err)
			s.pause(s.promptly(3 * defaultLeaderTimeout))
			s.awaitCommit(s.promptly(defaultLeaderTimeout))
			s.awaitCatchUp(s.promptly(0), h)
			return true
		}
	}
	return false
}

// stallSnapshot makes the leader fail while it is sending a snapshot to one of the other two
// voters. The cluster must promptly commit again, although it needs that voter for a quorum.
func stallSnapshot(s *simulation) bool {
	leader, followers := s.settle()
	if len(followers) != 2 {
		return false
	}

	n := leader.node()
	must(s.t, n.Snapshot())
	list, err := n.data.Snapshots.List()
	must(s.t, err)
	req := &raft.InstallSnapshotRequest{
		RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(n.roster.book.Own)},
		SnapshotVersion: raft.SnapshotVersionMax, Term: n.replica.raft.CurrentTerm(), LastLogIndex: n.replica.raft.LastIndex() + 1000, Size: 1 << 20,
		LastLogTerm: list[0].Term, Configuration: raft.EncodeConfiguration(list[0].Configuration),
	}
	s.goroutines.Go(func() { // no data is sent, so the receiver blocks
		_ = n.replica.trans.InstallSnapshot(followers[0].id, "", req, new(raft.InstallSnapshotResponse), strings.NewReader(""))
	})

	s.pause(s.promptly(0))
	leader.powerOff()
	s.awaitCommit(s.promptly(stallTimeout + 4*defaultLeaderTimeout))
	return true
}
