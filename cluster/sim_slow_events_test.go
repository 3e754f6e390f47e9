package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/timings"
)

// The tests in this file check what cmd/manual/production.md says about elections, restarts,
// reloads and snapshots while every sync is slow.

// slowRun is a simulation with default sessions, whose disks are all slow.
type slowRun struct {
	*simulation
	leader    *simHost
	followers []*simHost // the other voters
}

// simulateSlowDisks starts the given number of voters, and runs test at a random time between two
// renewals. Three voters also get a spare. segmentBytes is the size of a log file.
func simulateSlowDisks(t *testing.T, voters int, syncTime time.Duration, segmentBytes int64, test func(slowRun)) {
	options := func(o *simOptions) { o.voters, o.ttl, o.limits.SegmentBytes = voters|1, state.DefaultTTL, segmentBytes }
	hosts := voters
	if voters == 3 {
		hosts++
	}
	simulateFault(t, hosts, options, func(s *simulation, _ []*simHost) {
		leader := s.leader()
		followers := s.otherVoters(leader)
		for _, h := range s.hosts {
			s.within(commitLimit, "a session", func() bool { return h.daemon.currentSession() != 0 })
		}
		for _, h := range s.hosts {
			h.disk.setSyncTime(syncTime)
		}
		s.pause(8*time.Second + effort.RandomBelow(2*time.Second))
		test(slowRun{s, leader, followers})
	})
}

// largeSegment is the size of a log file that no run fills.
const largeSegment = 64 << 10

// checkHoldersSurvive causes an event, and checks that `lockfs run` would keep its command running
// on every host but the given one, which may be nil.
func (r slowRun) checkHoldersSurvive(except *simHost, event func()) {
	r.t.Helper()
	untilSIGTERM := timings.Read(r.t, "| # s | `lockfs run` sends SIGTERM")
	event()
	var oldest time.Duration
	for end := time.Now().Add(r.options.ttl); time.Now().Before(end); r.pause(observePeriod) {
		for _, h := range r.hosts {
			if h == except {
				continue
			}
			if oldest = max(oldest, h.daemon.renewalAge()); oldest >= untilSIGTERM {
				r.fail("the last renewal of %s is %v old", h, oldest)
			}
		}
	}
	r.t.Logf("the oldest renewal was %v old", oldest)
}

func (d *simDaemon) renewalAge() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return simLease(d.sim.options.ttl) - time.Until(d.leaseEnd)
}

// startReload takes the steps of package takeover in the background. The channel receives the
// refusal, or nil when the daemon hands over.
func (r slowRun) startReload(h *simHost) <-chan error {
	daemon, node, result := h.daemon, h.node(), make(chan error, 1)
	r.goroutines.Go(func() {
		err := node.CheckReloadSpeed()
		if err == nil {
			node.PrepareForReload()
			for daemon.renewalAge() > r.options.ttl/3 && !daemon.isKilled.Load() {
				time.Sleep(10 * time.Millisecond)
			}
			signal(daemon.takeOver)
		}
		result <- err
	})
	return result
}

// checkReload checks that a host reloads, or refuses to, and that all holders survive.
func (r slowRun) checkReload(h *simHost, wantRefusal bool) {
	r.t.Helper()
	var result <-chan error
	before := h.node()
	r.checkHoldersSurvive(nil, func() { result = r.startReload(h) })
	if err := <-result; (err != nil) != wantRefusal || (h.node() == before) != wantRefusal {
		r.t.Errorf("the reload of %s returned %v, want a refusal: %v", h, err, wantRefusal)
	}
}

func (r slowRun) restart(h *simHost) {
	r.checkHoldersSurvive(h, h.daemon.stop)
	r.checkHoldersSurvive(h, h.start)
	r.awaitCatchUp(commitLimit, h)
}

func TestHoldersSurviveEventsOnSlowDisks(t *testing.T) {
	syncTime := timings.Read(t, "| the leader fails, or a host restarts or reloads | # s |")
	for _, test := range []struct {
		name   string
		voters []int
		run    func(slowRun)
	}{
		{"the leader is killed", []int{3, 5}, func(r slowRun) { r.checkHoldersSurvive(r.leader, r.leader.kill) }},
		{"the leader loses power", []int{3, 5}, func(r slowRun) { r.checkHoldersSurvive(r.leader, r.leader.powerOff) }},
		{"the leader restarts", []int{3}, func(r slowRun) { r.restart(r.leader) }},
		{"a follower restarts", []int{3}, func(r slowRun) { r.restart(r.followers[0]) }},
		{"the leader reloads", []int{1, 2, 3, 5}, func(r slowRun) { r.checkReload(r.leader, false) }},
		{"a follower reloads", []int{2, 3}, func(r slowRun) { r.checkReload(r.followers[0], false) }},
		{"a spare reloads", []int{3}, func(r slowRun) { r.checkReload(r.hosts[3], false) }},
	} {
		for _, voters := range test.voters {
			t.Run(fmt.Sprintf("%s, %d voters", test.name, voters), func(t *testing.T) {
				simulateSlowDisks(t, voters, syncTime, largeSegment, test.run)
			})
		}
	}
}

func TestHoldersSurviveSnapshotsOnSlowDisks(t *testing.T) {
	syncTime := timings.Read(t, "once in 4 MiB of changes | # s |")
	simulateSlowDisks(t, 3, syncTime, 8<<10, func(r slowRun) {
		r.checkHoldersSurvive(nil, func() { r.leader.node().Propose(paddedEntry(r.simulation, 8<<10), nil) })
		r.checkHoldersSurvive(nil, func() {
			for _, h := range r.hosts {
				node := h.node()
				r.goroutines.Go(func() { _ = node.Snapshot() }) // its effect is checked below
			}
		})
		if first := r.leader.node().Status().First; first <= 1 || r.simulation.leader() != r.leader {
			t.Errorf("the log starts at entry %d and %s leads, want a compacted log and the same leader", first, r.simulation.leader())
		}
	})
}

// paddedEntry returns an entry that is larger than the given size.
func paddedEntry(s *simulation, size int) []byte {
	return sessionEntry(fmt.Sprintf("write%0*d", size, 0), s.nonces.Add(1), time.Second)
}

func TestLeaderIsElectedOnSlowDisks(t *testing.T) {
	syncTime := timings.Read(t, "With syncs of # s, it has a new leader")
	limit := timings.Read(t, "a new leader within # s of a failure")
	for _, test := range []struct {
		name string
		fail func(slowRun)
	}{
		{"the leader is killed", func(r slowRun) { r.leader.kill() }},
		{"the leader loses power", func(r slowRun) { r.leader.powerOff() }},
		{"the leader stops", func(r slowRun) { r.leader.daemon.stop() }},
		{"one survivor has a fast disk", func(r slowRun) {
			r.followers[0].disk.setSyncTime(0)
			r.pause(4 * time.Second)
			r.leader.kill()
		}},
	} {
		for _, voters := range []int{3, 5} {
			t.Run(fmt.Sprintf("%s, %d voters", test.name, voters), func(t *testing.T) {
				simulateSlowDisks(t, voters, syncTime, largeSegment, func(r slowRun) {
					test.fail(r)
					hasNewLeader := func() bool { return slices.Contains(r.followers, r.simulation.leader()) }
					t.Logf("elected after %v", r.within(limit, "another leader", hasNewLeader))
					r.awaitCommit(commitLimit)
				})
			})
		}
	}
}

// After a power failure, no host knows how slow its disk is.
func TestClusterStartsOnSlowDisks(t *testing.T) {
	syncTime := timings.Read(t, "With syncs of # s, it has a new leader")
	for _, voters := range []int{1, 3, 5} {
		t.Run(fmt.Sprint(voters, " voters"), func(t *testing.T) {
			simulateSlowDisks(t, voters, syncTime, largeSegment, func(r slowRun) {
				for _, h := range r.hosts {
					h.powerOff()
				}
				for _, h := range r.hosts {
					h.start()
				}
				t.Logf("committed after %v", r.awaitCommit(time.Minute))
			})
		})
	}
}

func TestReloadIsRefusedOnTooSlowDisks(t *testing.T) {
	simulateSlowDisks(t, 3, 700*time.Millisecond, largeSegment, func(r slowRun) {
		r.checkReload(r.followers[0], true)
		r.checkReload(r.hosts[3], true)

		r.leader.disk.setSyncTime(0) // the followers' disks are reason enough
		r.checkReload(r.leader, true)

		for _, h := range r.hosts {
			h.disk.setSyncTime(0)
		}
		r.checkReload(r.leader, false)
	})
}

// The reloading hosts' own disks are fast. Their renewals pause for as long as package takeover
// allows, which includes the tenth of the TTL until a simDaemon first renews.
func TestReloadDependsOnTheVotersSlowDisks(t *testing.T) {
	for _, test := range []struct {
		syncTime    time.Duration
		wantRefusal bool
	}{
		{timings.Read(t, "| the leader fails, or a host restarts or reloads | # s |"), false},
		{timings.Read(t, "| every host keeps taking new locks | # s |"), true},
	} {
		t.Run(test.syncTime.String(), func(t *testing.T) {
			simulateSlowDisks(t, 3, test.syncTime, largeSegment, func(r slowRun) {
				for _, h := range []*simHost{r.hosts[3], r.followers[0]} {
					h.disk.setSyncTime(0)
					h.daemon.reloadPause = r.options.ttl/4 - r.options.ttl/10
					r.checkReload(h, test.wantRefusal)
				}
			})
		})
	}
}

func TestHostWithItsLogInMemoryReloadsOnSlowDisks(t *testing.T) {
	options := func(o *simOptions) { o.spares, o.ttl, o.limits.SegmentBytes = NoSpares, state.DefaultTTL, largeSegment }
	simulateFault(t, 4, options, func(s *simulation, hosts []*simHost) {
		leader, followers := s.settle()
		r, worker := slowRun{s, leader, followers}, hosts[3]
		worker.disk.setSyncTime(3 * time.Second)
		r.checkReload(worker, false)

		// A slow minority of the voters is reported, but delays no commit.
		followers[0].disk.setSyncTime(700 * time.Millisecond)
		s.within(commitLimit, "the report of a slow disk", func() bool { return len(worker.node().SlowDisks()) > 0 })
		r.checkReload(worker, false)
	})
}

// No host can renew its session during a transfer.
func TestOneSlowAppendDoesNotProlongAFailedTransfer(t *testing.T) {
	const slowSync = 400 * time.Millisecond
	simulateFault(t, 3, useDefaultTTL, func(s *simulation, _ []*simHost) {
		leader, followers := s.settle()
		node := leader.node()
		followers[0].kill()
		s.within(time.Minute, "a latest append that is slow", func() bool {
			leader.disk.setSyncTime(slowSync)
			proposeEmpty(node, 1)
			s.pause(slowSync / 8)
			leader.disk.setSyncTime(0)
			s.pause(slowSync)
			return node.replica.raft.SyncTime() > slowSync/2
		})

		result := make(chan error, 1)
		s.goroutines.Go(func() { result <- node.replica.raft.LeadershipTransferToServer(transferTimeout, followers[0].id) })
		s.within(2*transferTimeout, "the end of the transfer", func() bool { return len(result) > 0 })
		if <-result == nil {
			t.Error("the transfer to a dead voter has succeeded")
		}
	})
}
