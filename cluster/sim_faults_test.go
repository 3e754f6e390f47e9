package cluster

import (
	"bytes"
	"context"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
)

// Each test in this file steers a simulated cluster into one of raft's known problems (see
// internal/raftadapter/README.md). The simulation checks safety throughout.

// simulateFault runs a test on a simulated cluster with the given number of hosts. The first host
// is the leader. The caller may pass a function that adjusts the default options, or nil.
func simulateFault(t *testing.T, hosts int, change func(*simOptions), test func(*simulation, []*simHost)) {
	o := simOptions{
		seed: 1, voters: 3, spares: 2, goneAfter: time.Minute, ttl: shortestTTL, network: time.Millisecond, disk: time.Millisecond,
		limits: storage.Limits{Entries: 1 << 20, Bytes: 1 << 30, TrailingEntries: 3, TrailingBytes: 1 << 30, SegmentBytes: 2 << 10},
	}
	if change != nil {
		change(&o)
	}
	var log bytes.Buffer
	defer func() {
		if t.Failed() {
			t.Log("the log is in", keepLog(t, filepath.Base(t.Name()), log.Bytes()))
		}
	}()
	simulate(t, o, &log, func(s *simulation) { test(s, s.addHosts(hosts)) })
}

func fiveVoters(o *simOptions) { o.voters = 5 }

// outrunAbsentHosts makes the leader compact entries that the unreachable hosts still need.
func (s *simulation) outrunAbsentHosts(leader *simHost) {
	s.awaitCommit(commitLimit)
	// Wait until raft has built the message that it keeps retrying for those hosts.
	s.pause(2 * raftadapter.TransportTimeout)
	proposeEmpty(leader.node(), 100)
	s.awaitCommit(commitLimit)
	must(s.t, leader.node().Snapshot())
}

func TestPromptRecovery(t *testing.T) {
	for _, check := range promptChecks {
		t.Run(check.name, func(t *testing.T) {
			var suits bool
			run := func(s *simulation, _ []*simHost) { suits = check.run(s) }
			simulateFault(t, 4, nil, run)
			if !suits {
				simulateFault(t, 5, fiveVoters, run)
			}
			if !suits {
				t.Error("the check suits neither three voters nor five")
			}
		})
	}
}

// The leader can reach only two of the other four voters, and one of those two has a failing disk.
// The leader must step down. Otherwise the voter with the healthy disk would keep following it, and
// would refuse to vote for a successor.
func TestVoterThatStoresNothingKeepsNoLeaderInOffice(t *testing.T) {
	for _, trouble := range []diskTrouble{diskHangs, diskFailsWrite} {
		t.Run(string(trouble), func(t *testing.T) {
			simulateFault(t, 5, fiveVoters, func(s *simulation, _ []*simHost) {
				leader, followers := s.settle()
				s.split([]*simHost{leader}, followers[:2])
				followers[2].disk.setTrouble(trouble)
				s.pause(s.promptly(0))
				s.awaitCommit(commitLimit)
			})
		})
	}
}

// A voter with a hung disk must not acknowledge heartbeats, or a leader that cannot commit might
// never be replaced. In this test, the disk hangs while the voter is storing a term, so the voter
// never even attempts an append.
func TestVoterThatCannotStoreItsTermKeepsNoLeaderInOffice(t *testing.T) {
	simulateFault(t, 5, fiveVoters, func(s *simulation, _ []*simHost) {
		leader, followers := s.settle()
		s.split([]*simHost{leader, followers[2]}, followers[:2])
		followers[2].disk.setTrouble(diskHangs)
		followers[2].node().elector.startElection("")
		s.pause(s.promptly(0))
		s.awaitCommit(commitLimit)
	})
}

// A host that cannot read its log must not campaign, even if that log is the longest. As the
// leader, it could not bring any follower up to date.
func TestHostThatCannotReadItsLogDoesNotStand(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		h[1].powerOff()
		h[2].powerOff()
		proposeEmpty(h[0].node(), 1000)
		s.pause(3 * raftadapter.TransportTimeout)
		h[0].disk.setTrouble(diskFailsRead)
		h[1].start()
		h[2].start()
		s.within(commitLimit, "the host stands back", func() bool { return !h[0].node().elector.mayCampaign() })
		s.awaitCommit(commitLimit)
	})
}

func TestLeaderBehindFirewallHandsOver(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, _ []*simHost) {
		shutLeaderIn(s)
		s.pause(s.promptly(0))
		next := s.leader()
		s.pause(5 * unreachableTimeout)
		if s.leader() != next {
			s.fail("%s has not stayed the leader", next)
		}
		s.awaitCommit(s.promptly(0))
	})
}

// A snapshot that arrives late must not erase acknowledged entries. The leader gives up on its
// first snapshot and sends another. The receiver then acknowledges later entries, which only it and
// the leader have. After that, TCP delivers the first snapshot.
func TestLateSnapshotKeepsAcknowledgedEntries(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		leader, receiver, other := h[0], h[1], h[2]
		receiver.kill()
		s.outrunAbsentHosts(leader)

		var delayed atomic.Int32
		s.network.SetLoss(func(_, _ string, data []byte) time.Duration {
			if snapshotMessages.matches(data) && delayed.Add(1) == 1 {
				return 5 * time.Second
			}
			return 0
		})

		receiver.start()
		s.awaitCatchUp(commitLimit, receiver)
		s.split([]*simHost{other}, h)
		s.awaitCommit(commitLimit)
		acknowledged := receiver.node().Status().Last
		s.pause(4 * time.Second)
		if first, last := receiver.node().Status().First, receiver.node().Status().Last; delayed.Load() != 2 || first == 0 || first > acknowledged || last < acknowledged {
			t.Errorf("after %d snapshots the log has entries %d to %d, and %d was acknowledged", delayed.Load(), first, last, acknowledged)
		}

		leader.powerOff()
		s.network.Heal()
		s.awaitCommit(commitLimit)
	})
}

func TestLeaderUsesNoConfigurationThatItFailedToStore(t *testing.T) {
	simulateFault(t, 4, nil, func(s *simulation, h []*simHost) {
		leader, spare := h[0].node(), h[3]
		h[0].disk.setTrouble(diskFailsWrite)
		s.goroutines.Go(func() {
			_ = leader.replica.raft.Await(leader.replica.raft.AddVoter(spare.id, raft.ServerAddress(spare.node().roster.book.Own), 0, 0))
		})
		s.awaitCommit(commitLimit)
		if slices.Contains(leader.roster.voters(), spare.id) {
			t.Error("the former leader has a voter that is in no log")
		}
		h[0].disk.setTrouble(diskWorks)
		s.awaitCommit(commitLimit)
		s.awaitCatchUp(commitLimit, h...)
		if voters := leader.roster.voters(); len(voters) != 3 {
			t.Errorf("the former leader has %d voters", len(voters))
		}
	})
}

// A voter must vote for hosts that its stale configuration does not list. In this test, one voter is
// down while two new hosts are promoted. That voter and the two new ones are later the only
// survivors of five voters, and must elect a leader.
func TestVoterWithOldConfigurationVotes(t *testing.T) {
	simulateFault(t, 3, fiveVoters, func(s *simulation, h []*simHost) {
		h[1].kill()
		s.addHosts(2)
		h[0].powerOff()
		h[2].powerOff()
		h[1].start()
		s.awaitCommit(s.promptly(3 * defaultLeaderTimeout))
	})
}

// A host must vote even if it does not know that it is a voter. In this test, the leader promotes a
// host but fails before notifying it, and the next election needs that host's vote.
func TestVoterThatDoesNotKnowOfItsVoteVotes(t *testing.T) {
	simulateFault(t, 2, nil, func(s *simulation, h []*simHost) {
		third := s.addHost()
		daemon := third.daemon
		s.network.SetLoss(func(_, to string, data []byte) time.Duration {
			n := daemon.node.Load()
			// This matches the host as a voter in raft's encoding of a configuration.
			if to == third.ip && n != nil && bytes.Contains(data, []byte(n.id()+"\xa8Suffrage\x00")) {
				return time.Minute
			}
			return 0
		})
		s.within(commitLimit, "the vote", func() bool { return len(h[1].node().roster.voters()) == 3 })
		s.awaitCommit(commitLimit)
		h[0].powerOff()
		s.network.SetLoss(nil)
		if slices.Contains(third.node().roster.voters(), third.id) {
			t.Fatal("the host knows of its vote")
		}
		s.awaitCommit(s.promptly(3 * defaultLeaderTimeout))
	})
}

// The leader starts to demote one of four voters, and fails before the other voters have received
// that entry. The survivors must still be able to elect a leader.
func TestVoterThatIsAboutToLoseItsVoteBlocksNoElection(t *testing.T) {
	simulateFault(t, 4, fiveVoters, func(s *simulation, h []*simHost) {
		leader := h[0].node()
		s.split(h[:1], h[1:3])
		s.goroutines.Go(func() { _ = leader.replica.raft.Await(leader.replica.raft.DemoteVoter(h[3].id, 0, 0)) })
		s.pause(defaultLeaderTimeout / 4)
		h[0].powerOff()
		s.awaitCommit(commitLimit)
	})
}

// In a cluster of two voters, B leaves, and A crashes as soon as B has stopped. When A restarts, it
// must be able to commit without B.
func TestHostThatHasLeftIsNotNeeded(t *testing.T) {
	simulateFault(t, 2, nil, func(s *simulation, h []*simHost) {
		leaver, disk := h[1].node(), h[0].disk
		disk.setTrap(&diskTrap{
			func(op storage.Operation) bool { return hasField("Suffrage")(op.Data) && h[1].isRemoved() },
			func() { disk.setTrouble(diskHangs) },
		})
		// This call never gets a response.
		s.goroutines.Go(func() { _ = leaver.Leave(context.Background()) })
		s.within(commitLimit, "the removal", h[1].isRemoved)
		s.pause(time.Second)
		h[1].kill()
		h[0].kill()
		h[0].disk.setTrouble(diskWorks)
		h[0].start()
		s.awaitCommit(commitLimit)
	})
}

// The leader must finish removing a host even if the request is canceled partway through. After a
// half-finished removal, the leader could promote a host that is about to stop.
func TestRemovalIsCompletedAfterItsCallerGaveUp(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		leader, id := h[0].node(), h[2].id
		ctx, giveUp := context.WithCancel(context.Background())
		defer giveUp()
		h[0].disk.setTrap(&diskTrap{func(op storage.Operation) bool { return hasField("Suffrage")(op.Data) }, giveUp})
		isMember := make(chan bool, 1)
		s.goroutines.Go(func() {
			leader.membership.removeMember(ctx, string(id), &clusterpb.LeaveRequest{Host: string(id)})
			isMember <- leader.roster.isMember(string(id))
		})
		s.within(commitLimit, "the end of the change", func() bool { return len(isMember) > 0 })
		if ctx.Err() == nil || <-isMember {
			s.fail("the change has ended before the removal; its caller: %v", ctx.Err())
		}
	})
}

// One of three voters asks to give up its vote while another voter's disk is failing. Gossip still
// reports the failing host as alive. The leader must postpone the demotion, because the two
// remaining voters would be unable to commit anything.
func TestVoteStaysWhileTheOthersAreNoMajority(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		h[1].disk.setTrouble(diskFailsWrite)
		h[2].vote = VoteNever
		h[2].kill()
		h[2].start()
		s.pause(20 * time.Second)
		s.awaitCommit(s.promptly(0))
		h[1].disk.setTrouble(diskWorks)
		s.within(commitLimit, "the end of the vote", func() bool { return len(s.leader().node().roster.voters()) == 2 })
	})
}

// A cluster's only voter must be able to leave even if the only other host is configured with
// VoteNever. That host has to become the leader despite its preference, and must not hand
// leadership back to the departing host.
func TestLastVoterLeavesBesideUnwillingHost(t *testing.T) {
	simulateFault(t, 2, nil, func(s *simulation, h []*simHost) {
		h[1].vote = VoteNever
		h[1].kill()
		h[1].start()
		s.within(commitLimit, "the end of the vote", func() bool { return s.leader() == h[0] && len(h[0].node().roster.voters()) == 1 })
		s.settle()
		term, left := h[0].node().replica.raft.CurrentTerm(), make(chan error, 1)
		s.goroutines.Go(func() { left <- h[0].node().Leave(s.t.Context()) })
		s.within(5*time.Second, "the end of Leave", func() bool { return len(left) > 0 })
		must(s.t, <-left)
		if elections := h[1].node().replica.raft.CurrentTerm() - term; elections > 2 {
			t.Errorf("Leave took %d elections, want at most 2", elections)
		}
	})
}

// The leader starts a transfer that cannot succeed, steps down, and is reelected. It must accept
// proposals again.
func TestLeaderLeadsAfterAFailedTransfer(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		leader := h[0].node()
		h[1].kill()
		s.split(h[:1], h[2:])
		proposeEmpty(leader, 1) // so that its log is the longest
		for range 2 {
			s.pause(defaultLeaderTimeout / 4)
			s.goroutines.Go(leader.leadershipManager.transferLeadership)
		}
		s.within(commitLimit, "the end of the leadership", func() bool { return !leader.replica.isLeading() })
		s.network.Heal()
		s.awaitCommit(s.promptly(4 * defaultLeaderTimeout))
		if s.leader() != h[0] {
			t.Errorf("the leader is %s, want %s", s.leader(), h[0])
		}
	})
}

// A deposed leader has to truncate its log while its disk is failing. The host must catch up once
// the disk works again.
func TestVoterGoesOnAfterItsDiskFailedAtACut(t *testing.T) {
	for _, trouble := range []diskTrouble{diskFailsWrite, diskIsFull, diskFailsOpen} {
		t.Run(string(trouble), func(t *testing.T) {
			simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
				s.split(h[:1], h[1:])
				proposeEmpty(h[0].node(), 50)
				s.within(commitLimit, "another leader", func() bool { return s.leader() != nil && s.leader() != h[0] })
				h[0].disk.setTrouble(trouble)
				s.network.Heal()
				s.within(commitLimit, "a failure", func() bool { _, hasFailed := h[0].disk.condition(); return hasFailed })
				s.pause(time.Second)
				h[0].disk.setTrouble(diskWorks)
				s.awaitCommit(commitLimit)
				s.awaitCatchUp(commitLimit, h...)
			})
		})
	}
}

// A follower sends one read at a time, so a read that waited forever would block all later ones.
func TestReadDoesNotWaitForAFormerVoter(t *testing.T) {
	simulateFault(t, 2, nil, func(s *simulation, h []*simHost) {
		leader, done := h[0].node(), make(chan error, 1)
		h[1].powerOff()
		leader.ReadIndex(func(_ uint64, err error) { done <- err })
		must(t, leader.replica.raft.Await(leader.replica.raft.DemoteVoter(h[1].id, 0, 0)))
		s.within(commitLimit, "the end of the read", func() bool { return len(done) > 0 })
	})
}

func TestSpareDoesNotVerifyADeposedLeader(t *testing.T) {
	simulateFault(t, 4, nil, func(s *simulation, h []*simHost) {
		s.split([]*simHost{h[0], h[3]}, h[1:3])
		h[1].node().elector.startElection(h[0].id)
		s.within(defaultLeaderTimeout/2, "another leader", h[1].node().replica.isLeading)
		if n := h[0].node(); n.replica.raft.State() != raft.Leader || n.replica.raft.VerifyLeader() == nil {
			t.Errorf("the deposed leader is %v, or is verified", n.replica.raft.State())
		}
	})
}

// The cluster must recover each time all of its hosts move to new addresses together. Nothing
// responds at the old addresses, and the logs contain several old addresses for each host.
func TestHostsMoveTogether(t *testing.T) {
	simulateFault(t, 7, nil, func(s *simulation, h []*simHost) {
		for range 4 {
			(&randomRun{simulation: s}).moveAll(nil)
			s.awaitCommit(commitLimit)
			s.awaitCatchUp(commitLimit, h...)
		}
	})
}

// A host that reloads with a new address must keep its session, even if another host fails before
// the cluster has recorded that address. Gossip cannot spread the new address in time, because it
// rejects a new address until the old one has been unresponsive for seconds.
func TestSessionOutlivesNewAddressBesideFailure(t *testing.T) {
	for _, c := range []struct {
		name                        string
		hosts, voters, moves, fails int
	}{
		{"voter and leader", 3, 3, 1, 0},
		{"other voter and leader", 3, 3, 2, 0},
		{"two voters", 3, 3, 1, 2},
		{"leader and voter", 3, 3, 0, 1},
		{"spare and leader", 4, 3, 3, 0},
		{"one of five and leader", 5, 5, 4, 0},
	} {
		for how, fail := range map[string]func(*simHost){"killed": (*simHost).kill, "powered off": (*simHost).powerOff} {
			t.Run(c.name+", "+how, func(t *testing.T) {
				simulateFault(t, c.hosts, func(o *simOptions) { o.voters = c.voters }, func(s *simulation, h []*simHost) {
					s.settle()
					mover := h[c.moves]
					session := mover.daemon.currentSession()
					fail(h[c.fails])
					mover.ip = s.newAddress()
					mover.daemon.nextIP = mover.ip
					signal(mover.daemon.takeOver)
					s.pause(2 * s.options.ttl)
					if mover.daemon.currentSession() != session {
						s.fail("%s has lost its session", mover)
					}
				})
			})
		}
	}
}

// A restarted daemon may find an entry that is only in the page cache, and must sync that entry
// before committing it. This test kills a single-host cluster before an fsync, or after a failed
// one. The next daemon commits the unsynced entry, which must then survive a power failure.
func TestRecoveredEntriesAreOnDisk(t *testing.T) {
	for _, trouble := range []diskTrouble{diskHangs, diskFailsSync} {
		t.Run(string(trouble), func(t *testing.T) {
			simulateFault(t, 1, nil, func(s *simulation, h []*simHost) {
				disk := h[0].disk
				disk.setTrap(&diskTrap{func(op storage.Operation) bool { return op.Kind == storage.OpSync }, func() { disk.setTrouble(trouble) }})
				h[0].daemon.write(h[0].node(), nil)
				s.pause(100 * time.Millisecond)
				h[0].kill()
				if h[0].disk.findUnsynced() == "" {
					t.Fatal("the entry is on disk already")
				}
				h[0].disk.setTrouble(diskWorks)
				h[0].start()
				s.awaitCommit(commitLimit)
				h[0].powerOff()
				h[0].start()
				s.awaitCommit(commitLimit)
			})
		})
	}
}

func TestHostThatCannotReadItsLogGoesOnLater(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		h[1].kill()
		h[1].start()
		s.split(h[1:2], h)
		s.within(commitLimit, "the start", func() bool { return h[1].node() != nil })
		h[1].disk.setTrouble(diskFailsRead)
		s.network.Heal()
		s.within(commitLimit, "a failure", func() bool { _, hasFailed := h[1].disk.condition(); return hasFailed })
		s.awaitCommit(commitLimit)
		h[1].disk.setTrouble(diskWorks)
		s.awaitCatchUp(commitLimit, h...)
	})
}

// A follower is writing its own snapshot when a newer one arrives from the leader. The leader's
// snapshot must remain the follower's latest.
func TestOwnSnapshotDoesNotReplaceALaterOne(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		follower := h[1].node()
		s.split(h[1:2], h)
		s.outrunAbsentHosts(h[0])
		h[1].disk.setTrap(&diskTrap{func(op storage.Operation) bool { return op.Kind == storage.OpSnapshot }, func() { time.Sleep(4 * time.Second) }})
		s.goroutines.Go(func() { _ = follower.Snapshot() }) // its effect is checked below
		s.network.Heal()
		s.pause(8 * time.Second)
		s.awaitCatchUp(commitLimit, h...)
		if own, leaders := follower.replica.raft.Stats()["last_snapshot_index"], h[0].node().replica.raft.Stats()["last_snapshot_index"]; own != leaders {
			t.Errorf("the follower takes the snapshot of entry %s for its last, and has installed that of entry %s", own, leaders)
		}
	})
}

func TestLateTransferIsRefused(t *testing.T) {
	simulateFault(t, 4, nil, func(s *simulation, h []*simHost) {
		for _, x := range []struct{ from, to *simHost }{{h[1], h[0]}, {h[1], h[2]}, {h[0], h[3]}} {
			req := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(x.from.id)}}
			if x.from.node().replica.trans.TimeoutNow(x.to.id, "", req, new(raft.TimeoutNowResponse)) == nil {
				t.Errorf("%s starts an election for %s", x.to, x.from)
			}
		}
	})
}

// The daemon must be able to stop while raft's main goroutine is retrying the write of a term.
func TestHostStopsWhileItsDiskFails(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		h[1].disk.setTrouble(diskFails)
		h[2].node().elector.startElection(h[0].id)
		s.within(commitLimit, "another leader", h[2].node().replica.isLeading)
		must(t, h[1].node().Close())
	})
}

// The leader must be able to shut down during a membership change that never commits. The followers
// acknowledge heartbeats, but their disks hang.
func TestLeaderStopsDuringAChangeOfTheMembers(t *testing.T) {
	simulateFault(t, 4, nil, func(s *simulation, h []*simHost) {
		leader, done := h[0].node(), make(chan error, 1)
		h[1].disk.setTrouble(diskHangs)
		h[2].disk.setTrouble(diskHangs)
		go func() { done <- leader.membership.removeFromRaft(context.Background(), h[3].id) }()
		s.pause(time.Second)
		must(t, leader.Close())
		if err := <-done; err == nil {
			t.Error("the membership change succeeded although it could not commit")
		}
	})
}

// An election must succeed promptly even if the candidate's pooled connections are broken. Raft
// discovers that they are broken only when it uses them to request votes.
func TestElectionSucceedsOverBrokenConnections(t *testing.T) {
	simulateFault(t, 3, nil, func(s *simulation, h []*simHost) {
		must(t, h[0].node().replica.raft.LeadershipTransferToServer(transferTimeout, h[1].id))
		s.awaitCommit(commitLimit)
		must(t, h[1].node().replica.raft.LeadershipTransferToServer(transferTimeout, h[2].id))
		s.awaitCommit(commitLimit)
		h[0].powerOff()
		h[0].start()
		s.awaitCatchUp(commitLimit, h...)
		h[2].powerOff()
		h[1].node().elector.startElection(h[2].id)
		s.awaitCommit(s.promptly(defaultLeaderTimeout / 2))
	})
}
