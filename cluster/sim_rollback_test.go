package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// rollBackDisk restores a voter from an older disk at the worst time: the voters that were down
// have missed the same entries, and all other hosts are cut off. No protocol can save those
// entries, so this must be the last fault of a run. After the partition the hosts that still run
// must agree, or have no leader.
func (s *simulation) rollBackDisk() (suits bool) {
	leader, followers := s.settle()
	voters := append(followers, leader)
	if len(voters) < 3 || len(voters)%2 == 0 {
		return false
	}
	s.random.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	restored, absent := voters[0], voters[1:len(voters)/2+1]
	s.logf("roll back the disk of %s, while %v are down", restored, absent)
	restored.powerOff()
	image, err := restored.disk.leave(s.newDirectory())
	must(s.t, err)
	restored.disk, err = restored.disk.leave(s.newDirectory())
	must(s.t, err)
	restored.disk.segments = cloneSegments(image.segments)
	for _, h := range absent {
		h.powerOff()
	}
	restored.start()
	s.writePause.Store(int64(500 * time.Millisecond))
	s.awaitCommit(commitLimit)
	s.pause(time.Duration(s.random.Int64N(int64(time.Second))))

	s.history.hasLostEntries.Store(true)
	restored.powerOff()
	restored.disk = image
	side := append([]*simHost{restored}, absent...)
	s.split(side, slices.DeleteFunc(slices.Clone(s.hosts), func(h *simHost) bool { return slices.Contains(side, h) }))
	for _, h := range side {
		h.start()
	}
	s.pause(choose(s.random, 3*time.Second, 6*time.Second, 20*time.Second))
	s.network.Heal()
	s.pause(commitLimit)
	s.writePause.Store(0)
	s.within(commitLimit, "the end of the split", s.haveOneHistory)
	return true
}

// haveOneHistory reports whether all hosts that lead or have a lease have the same state.
func (s *simulation) haveOneHistory() bool {
	digests := map[[32]byte]bool{}
	for _, h := range s.hosts {
		if n := h.node(); n != nil && (n.replica.isLeading() || h.daemon.currentSession() != 0) {
			digests[n.replica.view().Digest()] = true
		}
	}
	return len(digests) <= 1
}

func cloneSegments(segments map[string]*segmentOnDisk) map[string]*segmentOnDisk {
	clones := map[string]*segmentOnDisk{}
	for name, s := range segments {
		clones[name] = &segmentOnDisk{durable: slices.Clone(s.durable), dirty: slices.Clone(s.dirty)}
	}
	return clones
}

// The seeds decide whether the leader is among the absent hosts. If it is, both histories continue
// in the same term. The fourth host follows a relay.
func TestNoSplitOutlastsARolledBackDisk(t *testing.T) {
	for seed := range numberOf(t, "LOCKFS_CLUSTER_ROLLBACKS", 4) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			options := func(o *simOptions) { o.seed, o.spares, o.ttl = seed, NoSpares, 30*time.Second }
			simulateFault(t, 4, options, func(s *simulation, hosts []*simHost) {
				if !s.rollBackDisk() || !slices.ContainsFunc(hosts, (*simHost).isDown) {
					t.Errorf("no host has stopped:\n%s", s.describe())
				}
			})
		})
	}
}
