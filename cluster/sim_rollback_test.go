package cluster

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// lostFile names a file that is created after a voter's disk has been backed up. Once that disk is
// rolled back and the hosts' histories diverge, only one of the histories contains the file.
const lostFile = "created-after-the-backup"

// rollBackDisk restores a voter's disk from an older backup, so that the cluster's history splits
// in two. It returns false if the number of voters does not suit this scenario.
//
// It arranges the worst case:
//
//  1. Just under half of the voters go down at the time of the backup, and miss all later entries.
//  2. They return together with the restored voter, and form a majority that lacks those entries.
//  3. That majority goes through elections, restarts and snapshots, isolated from the other hosts.
//
// After the partition heals, all running hosts must agree on one history, or have no leader. No
// host may have overwritten its copy of the lost entries.
//
// No protocol can keep the cluster from losing entries here, so this must be the last fault of a
// run.
func (s *simulation) rollBackDisk() (suits bool) {
	leader, followers := s.settle()
	voters := append(followers, leader)
	if len(voters) < 3 || len(voters)%2 == 0 {
		return false
	}
	s.random.Shuffle(len(voters), func(i, j int) { voters[i], voters[j] = voters[j], voters[i] })
	side := voters[:len(voters)/2+1]
	restored, absent := side[0], side[1:]
	others := slices.DeleteFunc(slices.Clone(s.hosts), func(h *simHost) bool { return slices.Contains(side, h) || h.isRemoved() })
	present := append(slices.Clone(others), restored)

	image := s.backUpDisk(restored, absent...)
	s.makeHistory(present)
	lostIndex := s.createLostFile(present)
	s.makeHistory(present)
	keepers := slices.DeleteFunc(slices.Clone(others), func(h *simHost) bool { return h.node() == nil || !h.node().data.IsLogOnDisk() })

	s.logf("roll back the disk of %s", restored)
	for _, h := range others {
		choose(s.random, func() {}, func() {}, h.powerOff, func() { s.stopCleanly(h) })()
	}
	s.history.hasLostEntries.Store(true)
	restored.powerOff()
	restored.disk = image
	s.split(side, others)
	for _, h := range side {
		h.start()
	}
	s.makeHistory(side)
	s.pause(choose(s.random, 0, 3*time.Second, 20*time.Second))

	s.logf("heal the partition")
	s.network.Heal()
	for _, h := range others {
		h.start()
	}
	s.pause(commitLimit)
	s.writePause.Store(0)

	s.within(commitLimit, "the end of the split", s.haveOneHistory)
	for _, h := range keepers {
		s.checkKeepsLostFile(h, lostIndex)
	}
	return true
}

// backUpDisk returns a copy of a host's disk, for the caller to restore later. It also powers off
// the absent hosts, so that they miss all entries after the backup. As a side effect, the daemons
// propose entries less often from then on.
func (s *simulation) backUpDisk(restored *simHost, absent ...*simHost) *simDisk {
	s.logf("back up the disk of %s, while %v are down", restored, absent)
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
	return image
}

// makeHistory puts the given hosts through a few routine events, such as restarts and snapshots.
// The hosts must form a quorum.
func (s *simulation) makeHistory(hosts []*simHost) {
	r := &randomRun{simulation: s}
	s.awaitProgress(hosts)
	for range choose(s.random, 0, 0, 1, 1, 2, 5) {
		h := choose(s.random, hosts...)
		if leader := s.leaderAmong(hosts); leader != nil && s.random.IntN(2) == 0 {
			h = leader
		}
		choose(s.random, r.restart, r.restart, r.takeOver, r.snapshot, r.burst, r.burst, func(h *simHost) { s.stopCleanly(h); h.start() })(h)
		s.pause(time.Duration(s.random.Int64N(int64(time.Second))))
		s.awaitProgress(hosts)
	}
}

func (s *simulation) stopCleanly(h *simHost) {
	if !h.isDown() {
		h.daemon.stop()
		s.within(commitLimit, "a clean stop", h.isDown)
	}
}

func (s *simulation) leaderAmong(hosts []*simHost) *simHost {
	for _, h := range hosts {
		if n := h.node(); n != nil && n.replica.isLeading() {
			return h
		}
	}
	return nil
}

// awaitProgress waits until the given hosts' leader appends a new entry and all of them apply it.
// Unlike awaitCommit, it ignores other hosts, whose history may have diverged.
func (s *simulation) awaitProgress(hosts []*simHost) {
	var index uint64
	s.within(movedCommitLimit, fmt.Sprint("an entry applied by ", hosts), func() bool {
		if leader := s.leaderAmong(hosts); leader != nil && index == 0 {
			index = leader.node().replica.raft.LastIndex() + 1
		}
		return index > 0 && !slices.ContainsFunc(hosts, func(h *simHost) bool {
			return h.node() == nil || !h.node().IsReady() || h.node().replica.stateIndex() < index
		})
	})
}

// reachTerm restarts the given hosts' leader until their log ends in that term, or a later one.
func (s *simulation) reachTerm(hosts []*simHost, term uint64) {
	for s.leaderAmong(hosts).node().replica.logEnd().term < term {
		(&randomRun{simulation: s}).restart(s.leaderAmong(hosts))
		s.awaitProgress(hosts)
	}
}

// createLostFile creates the file that will be lost when a disk is rolled back. It returns a log
// index at which the file exists.
func (s *simulation) createLostFile(hosts []*simHost) (index uint64) {
	s.within(commitLimit, "the creation of a file", func() bool {
		leader := s.leaderAmong(hosts)
		if leader == nil {
			return false
		}
		view := leader.node().replica.view()
		if session := leader.daemon.currentSession(); session != 0 {
			leader.node().Propose(state.EncodeEntry([]*statepb.Command{makeFile(session, 1, lostFile)}), nil)
		}
		index = view.Index()
		return view.Lookup(state.Root, lostFile) != nil
	})
	// A crashed host remembers only what it had applied before its last append.
	s.awaitProgress(hosts)
	return index
}

// checkKeepsLostFile checks that a host still has lostFile, if it ever applied the entry that
// created it.
func (s *simulation) checkKeepsLostFile(h *simHost, lostIndex uint64) {
	if n := h.node(); n != nil {
		if view := n.replica.view(); view.Index() >= lostIndex && view.Lookup(state.Root, lostFile) == nil {
			s.fail("overwritten: %s has dropped an entry that it had applied", h)
		}
	} else if saved, err := os.ReadFile(filepath.Join(h.disk.dir, storage.DivergedName)); err == nil && !bytes.Contains(saved, []byte(lostFile)) {
		s.fail("overwritten: the snapshot of %s lacks an entry that it had applied", h)
	}
}

// awaitOwnHistorySaved waits until a host with the lost history has stopped. It checks that the host
// has saved that history, which ends at the given entry, with none of the cluster's entries on top.
func (s *simulation) awaitOwnHistorySaved(h *simHost, end logEnd) {
	s.within(commitLimit, "the stop of the host with the lost history", h.isDown)
	saved, err := os.ReadFile(filepath.Join(h.disk.dir, storage.DivergedName))
	if !bytes.Contains(saved, []byte(lostFile)) {
		s.fail("%s has not saved the lost file (%v)", h, err)
	}
	info, err := storage.VerifySnapshot(bytes.NewReader(saved))
	must(s.t, err)
	if info.Index > end.index {
		s.fail("%s has saved the state at entry %d, but its own history ends at entry %d", h, info.Index, end.index)
	}
}

// haveOneHistory reports whether the running hosts all have the same state. It ignores a host that
// has no lease and cannot get one, because it is in quarantine or there is no leader.
func (s *simulation) haveOneHistory() bool {
	digests := map[[32]byte]bool{}
	for _, h := range s.hosts {
		n := h.node()
		if n == nil {
			continue
		}
		canGetLease := s.leader() != nil && !n.IsQuarantined()
		if canGetLease || h.daemon.currentSession() != 0 {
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

// After a voter's disk is rolled back, the cluster must not keep running with two different
// histories, so some host must stop. The test includes a host that follows a relay, to cover hosts
// that keep their log in memory and lose it on a restart.
func TestNoSplitOutlastsARolledBackDisk(t *testing.T) {
	for seed := range numberOf(t, "LOCKFS_CLUSTER_ROLLBACKS", 8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			options := func(o *simOptions) {
				o.seed, o.spares, o.ttl = seed, NoSpares, 30*time.Second
				if seed%2 == 1 {
					o.limits.Entries = 20
				}
			}
			simulateFault(t, 4, options, func(s *simulation, hosts []*simHost) {
				if !s.rollBackDisk() {
					t.Fatalf("the voters do not suit a rollback:\n%s", s.describe())
				}
				hasStopped := func(h *simHost) bool { return h.node() == nil || h.node().IsQuarantined() }
				// If the original history wins, the other one may leave no trace in any state.
				lacksFile := func(h *simHost) bool { return h.node().replica.view().Lookup(state.Root, lostFile) == nil }
				if !slices.ContainsFunc(hosts, hasStopped) && slices.ContainsFunc(hosts, lacksFile) {
					t.Errorf("no host has stopped:\n%s", s.describe())
				}
			})
		})
	}
}

// If a follower's log ends at the leader's first entry, the leader cannot send that entry for
// comparison. It must send a snapshot, or a diverged follower would keep its own state.
func TestFollowerWithNothingToCompareGetsASnapshot(t *testing.T) {
	simulateFault(t, 3, func(o *simOptions) { o.ttl = 10 * time.Minute }, func(s *simulation, hosts []*simHost) {
		leader, followers := s.settle()
		s.pause(5 * time.Second) // until the short session of the last write has expired
		behind := followers[0]
		end := behind.node().replica.raft.LastIndex()
		behind.kill()
		for leader.node().replica.raft.LastIndex() < end+s.options.limits.TrailingEntries-1 {
			proposeEmpty(leader.node(), 1)
			s.pause(100 * time.Millisecond)
		}

		others := []*simHost{leader, followers[1]}
		for _, h := range others {
			must(t, h.node().Snapshot())
			if first, err := h.node().data.Log.FirstIndex(); err != nil || first != end {
				s.fail("the log of %s starts at %d (%v), want %d", h, first, err, end)
			}
		}
		for _, h := range others {
			h.kill() // drops the compacted entries from its cache
		}
		for _, h := range hosts {
			h.start()
		}
		s.awaitCommit(commitLimit)
		s.awaitCatchUp(commitLimit, hosts...)
		if behind.node().Status().Snapshot == 0 {
			s.fail("%s has caught up without a snapshot", behind)
		}
	})
}

// A host that keeps its log in memory must notice if the cluster has lost entries that the host had
// applied. In this test, the host restarts from a snapshot that includes the lost entries. The
// cluster's new log is longer, and has the same term at the snapshot's index. Only the checksum in the
// host's storage.AppliedMark shows the difference in time.
func TestHostWithoutItsLogNoticesLostHistory(t *testing.T) {
	simulateFault(t, 4, func(o *simOptions) { o.spares, o.ttl = NoSpares, 30*time.Second }, func(s *simulation, hosts []*simHost) {
		absent, followers := s.settle()
		restored, keeper, worker := followers[0], followers[1], hosts[3]
		image := s.backUpDisk(restored, absent)
		s.createLostFile([]*simHost{restored, keeper, worker})
		must(t, worker.node().Snapshot())
		s.pause(3 * time.Second)
		lost := worker.node().replica.logEnd()
		if worker.node().data.IsLogOnDisk() {
			s.fail("%s keeps its log on disk", worker)
		}

		s.history.hasLostEntries.Store(true)
		for _, h := range []*simHost{worker, keeper, restored} {
			h.powerOff()
		}
		restored.disk = image
		side := []*simHost{restored, absent}
		restored.start()
		absent.start()
		s.awaitProgress(side)
		proposeEmpty(s.leaderAmong(side).node(), int(lost.index))
		s.awaitProgress(side)
		if end := restored.node().replica.logEnd(); end.term != lost.term {
			s.fail("the histories end in the terms %d and %d, want the same", lost.term, end.term)
		}

		worker.start()
		s.awaitOwnHistorySaved(worker, lost)
	})
}

// A host must notice that the cluster has lost entries that the host had applied, even if its log
// does not overlap the leader's. In this test, the host has compacted its log beyond the end of the
// leader's log.
func TestHostAheadOfTheLeaderNoticesLostHistory(t *testing.T) {
	options := func(o *simOptions) { o.ttl, o.limits.Entries, o.limits.TrailingEntries = 30*time.Second, 500, 1 }
	simulateFault(t, 3, options, func(s *simulation, _ []*simHost) {
		absent, followers := s.settle()
		restored, keeper := followers[0], followers[1]
		image := s.backUpDisk(restored, absent)
		s.createLostFile(followers)
		for range 10 {
			proposeEmpty(s.leaderAmong(followers).node(), 200)
			s.awaitProgress(followers)
		}
		must(t, keeper.node().Snapshot())

		s.history.hasLostEntries.Store(true)
		keeper.powerOff()
		restored.powerOff()
		restored.disk = image
		restored.start()
		absent.start()
		s.awaitProgress([]*simHost{restored, absent})

		keeper.start()
		s.within(commitLimit, "the stop of the host with the lost history", keeper.isDown)
		saved, err := os.ReadFile(filepath.Join(keeper.disk.dir, storage.DivergedName))
		if !bytes.Contains(saved, []byte(lostFile)) {
			s.fail("%s has not saved the lost file (%v)", keeper, err)
		}
	})
}

// A host must stop before it applies any entry of a log that contradicts its own. In this test, the
// cluster's log reaches the end of the host's in a later term. The comparison of states would stop
// the host too, but only after those entries have changed its copy of the lost history.
func TestContradictedHostSavesItsOwnHistory(t *testing.T) {
	simulateFault(t, 3, func(o *simOptions) { o.ttl, o.limits = 30*time.Second, storage.Limits{} }, func(s *simulation, _ []*simHost) {
		absent, followers := s.settle()
		restored, keeper := followers[0], followers[1]
		image := s.backUpDisk(restored, absent)
		s.createLostFile(followers)
		proposeEmpty(s.leaderAmong(followers).node(), 200) // leaves the new history room for an election
		s.pause(2 * time.Second)
		lost := keeper.node().replica.logEnd()

		s.history.hasLostEntries.Store(true)
		keeper.powerOff()
		restored.powerOff()
		restored.disk = image
		side := []*simHost{restored, absent}
		restored.start()
		absent.start()
		s.awaitProgress(side)
		s.reachTerm(side, lost.term+1)
		proposeEmpty(s.leaderAmong(side).node(), int(lost.index))
		s.awaitProgress(side)

		keeper.start()
		s.awaitOwnHistorySaved(keeper, lost)
	})
}

// In this test, both histories end in the same term, but the cluster's has reached it with fewer
// entries. The lost entries start in the term of the backup, so no entry of the cluster's has the
// same index and term as one of them. Only a comparison of terms can show the difference.
func TestHostNoticesAShorterHistoryWithTheSameTerm(t *testing.T) {
	simulateFault(t, 3, func(o *simOptions) { o.ttl, o.limits = 30*time.Second, storage.Limits{} }, func(s *simulation, _ []*simHost) {
		keeper, followers := s.settle()
		restored, absent := followers[0], followers[1]
		present := []*simHost{keeper, restored}
		image := s.backUpDisk(restored, absent)
		s.createLostFile(present)
		proposeEmpty(s.leaderAmong(present).node(), 500)
		s.awaitProgress(present)
		s.reachTerm(present, keeper.node().replica.logEnd().term+1)
		s.awaitProgress(present)
		lost := keeper.node().replica.logEnd()

		s.history.hasLostEntries.Store(true)
		keeper.powerOff()
		restored.powerOff()
		restored.disk = image
		restored.start()
		absent.start()
		s.awaitProgress(followers)
		s.reachTerm(followers, lost.term)

		keeper.start()
		s.awaitOwnHistorySaved(keeper, lost)
	})
}
