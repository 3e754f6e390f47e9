package cluster

import (
	"slices"
	"testing"
	"time"
)

// In these tests, simulated hosts search for a relay or the leader among hosts that cannot help
// them.

// When the leader's disk hangs, hosts must stop using that leader as their relay.
//
// Hosts choose a relay that claims to be in contact with a leader. Raft cannot step down while it
// is blocked on the disk, so the old leader might keep making that claim. Until a successor is
// elected, it would be the only eligible relay.
func TestRelayedHostsLeaveALeaderWhoseDiskHangs(t *testing.T) {
	relayed := func(o *simOptions) { o.spares, o.ttl = NoSpares, hangTTL }
	simulateFault(t, 7, relayed, func(s *simulation, h []*simHost) {
		if !hangLeadersDisk(s) {
			s.t.Fatal("the cluster does not suit the check")
		}
		// The last host can now reach only the old leader.
		s.split(h[6:], h[1:6])
		s.pause(20 * time.Second)
		if followers := h[0].node().relayState.followerIDs(); len(followers) > 0 {
			s.t.Errorf("the old leader is the relay of %v", followers)
		}
		s.network.Heal()
		s.awaitCatchUp(commitLimit, h[1:]...)
	})
}

// A starting host must request admission from the leader as soon as the leader has contacted it. It
// must not first try the other addresses that it knows, most of which are unresponsive.
func TestStartingHostAsksTheLeaderOnceItKnowsIt(t *testing.T) {
	simulateFault(t, 7, func(o *simOptions) { o.spares = 4 }, func(s *simulation, hosts []*simHost) {
		(&randomRun{simulation: s}).moveAll(nil)
		s.awaitCommit(movedCommitLimit)
		leader, followers := s.settle()
		for _, h := range hosts {
			if h != leader && !slices.Contains(followers, h) {
				h.powerOff()
			}
		}
		for range 10 {
			followers[0].kill()
			s.awaitCommit(commitLimit)
			followers[0].start()
			s.awaitCatchUp(s.promptly(3*nextTargetDelay), followers[0])
		}
	})
}

// A new host must be able to join while the leader's disk hangs. That leader accepts the request
// but never responds, so the host has to find the next leader.
func TestHostJoinsWhileTheLeadersDiskHangs(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, _ []*simHost) {
		leader, _ := s.settle()
		leader.disk.setTrouble(diskHangs)
		s.awaitCatchUp(requestTimeout-time.Second, s.addHost())
	})
}
