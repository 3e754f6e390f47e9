package cluster

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// withoutTimeouts configures very long timeouts. Voters then give up on their leader only when its
// daemon exits, and have ample time to agree on a successor.
func withoutTimeouts(_ int, c *Config) {
	c.leaderTimeout, c.raftTimeout = 10*time.Minute, 20*time.Minute
}

// TestExitedLeaderIsReplacedQuickly checks that a leader whose daemon has exited is replaced long
// before the leader timeout.
func TestExitedLeaderIsReplacedQuickly(t *testing.T) {
	c := newTestCluster(t, 4, testOptions{config: withoutTimeouts})
	for range 2 {
		first := c.leader()
		insist(t, func() error { return propose(first.Node, openSession("x", 1)) })
		first.crash()
		<-first.gone
		insist(t, func() error { return propose(c.leader().Node, openSession("x", 2)) })
		first.again()
	}
	c.agree()
}

// TestVoterWithLongestLogStartsElection checks that a voter that has lost contact with the leader
// does nothing while the others still have contact. Once a majority has lost contact, only the
// voter with the longest log campaigns.
func TestVoterWithLongestLogStartsElection(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{config: withoutTimeouts})
	c.agree()
	leader := c.leader()
	ahead, behind := c.followers()[0], c.followers()[1]

	c.net.Freeze(behind.ip())
	insist(t, func() error { return propose(leader.Node, openSession("x", 1)) })
	fixture.Eventually(t, "the entry", func() bool { return ahead.replica.stateIndex() >= leader.replica.stateIndex() })
	c.net.Freeze(leader.ip())
	c.net.Thaw(behind.ip())

	// misses makes a node believe that the leader's daemon has exited, even if the leader's
	// messages still arrive. It does not wake watchLeader.
	misses := func(n *testNode) {
		n.elector.lastLeaderStop.Store(&leaderStop{n.replica.leader(), time.Now().Add(time.Hour)})
	}
	misses(ahead)
	if most, _ := ahead.elector.pollVoters(); most {
		t.Error("pollVoters reports a majority without a leader, although the other voter still has contact")
	}

	misses(behind)
	// this poll wakes the better candidate
	if most, first := behind.elector.pollVoters(); !most || first {
		t.Errorf("pollVoters on the host with the shorter log = %v, %v; want true, false", most, first)
	}
	fixture.Eventually(t, "a leader", func() bool { t, _ := ahead.replica.leadership.get(); return t != nil })
	c.net.Thaw(leader.ip())
	c.agree()
}

// TestPartitionedLeaderIsReplaced repeatedly partitions the leader, and checks that the other hosts
// elect a new one and keep committing.
func TestPartitionedLeaderIsReplaced(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{})
	w := newWriter(c)
	w.files(10)
	for range 3 {
		was := c.leader()
		c.net.Freeze(was.ip())
		began := time.Now()
		next := c.leader()
		t.Logf("%s leads %v after %s fell silent", next.name(), time.Since(began).Round(time.Millisecond), was.name())
		w.files(10)
		c.net.Thaw(was.ip())
		c.agree()
	}
}

// TestLeaderWithStalledDiskIsReplaced checks that a leader whose disk hangs is replaced, and
// follows its successor once the disk recovers.
func TestLeaderWithStalledDiskIsReplaced(t *testing.T) {
	var hangs atomic.Pointer[testNode]
	well := make(chan struct{})
	heal := sync.OnceFunc(func() { close(well) })
	c := newTestCluster(t, 3, testOptions{config: func(_ int, c *Config) {
		name := c.Name
		c.fault = func(storage.Operation) error {
			if n := hangs.Load(); n != nil && n.name() == name {
				<-well
			}
			return nil
		}
	}})
	t.Cleanup(heal)

	first, others := c.leader(), c.followers()
	hangs.Store(first)
	first.Propose(state.EncodeEntry([]*statepb.Command{openSession("x", 1)}), func(error) {})
	var second *testNode
	fixture.Eventually(t, "another leader", func() bool {
		for _, n := range others {
			if t, _ := n.replica.leadership.get(); t != nil {
				second = n
			}
		}
		return second != nil
	})
	insist(t, func() error { return propose(second.Node, openSession("y", 1)) })
	heal()
	c.agree()
}

// TestLostElectionIsRetriedImmediately has a candidate ask a voter that has already voted for
// another host. After the refusal, the candidate must campaign again without waiting for a timeout.
func TestLostElectionIsRetriedImmediately(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{config: withoutTimeouts})
	insist(t, func() error { return propose(c.leader().Node, openSession("x", 1)) })
	c.agree()
	leader, stands, refuses := c.leader(), c.followers()[0], c.followers()[1]
	c.net.Freeze(leader.ip())
	if (candidate{string(refuses.id), refuses.replica.logEnd()}).outranks(candidate{string(stands.id), stands.replica.logEnd()}) {
		stands, refuses = refuses, stands
	}

	term, last := stands.replica.raft.CurrentTerm()+1, leader.replica.raft.LastIndex()
	vote := raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(leader.address)},
		Term:      term, LastLogIndex: last + 1, LastLogTerm: term, LeadershipTransfer: true,
	}
	var answer raft.RequestVoteResponse
	must(t, stands.replica.trans.NetworkTransport.RequestVote(refuses.id, raft.ServerAddress(refuses.address), &vote, &answer))
	if !answer.Granted {
		t.Fatal("the vote for the partitioned host was not granted")
	}

	for _, n := range []*testNode{refuses, stands} {
		// Pretend that the leader's port refused a connection.
		n.elector.lastLeaderStop.Store(&leaderStop{n.replica.leader(), time.Now().Add(time.Hour)})
	}
	signal(stands.wakeups.checkLeader)
	// The other voter may win instead, if it has stored another entry meanwhile.
	if now := c.leader().replica.raft.CurrentTerm(); now <= term {
		t.Errorf("elected in term %d, in which another host had a vote", now)
	}
	c.net.Thaw(leader.ip())
	c.agree()
}
