package cluster

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// sessionEntries returns consecutive entries with the given terms, starting at index first. Each
// opens a session for a host named INDEX/TERM.
func sessionEntries(first uint64, terms ...uint64) (list []*raft.Log) {
	for i, term := range terms {
		index := first + uint64(i)
		data := state.EncodeEntry([]*statepb.Command{openSession(fmt.Sprintf("%d/%d", index, term), 1)})
		list = append(list, &raft.Log{Index: index, Term: term, Data: data})
	}
	return list
}

// startWithUncommittedEntries returns a host that has acknowledged five entries in term 1. Its
// commit index is 1, so the last four entries are uncommitted.
func startWithUncommittedEntries(t *testing.T, options ...func(*Config)) *Node {
	config := testConfig(t, t.TempDir()+"/data")
	config.memberOf = storage.NewID()
	for _, apply := range options {
		apply(&config)
	}
	n, err := Open(config)
	must(t, err)
	t.Cleanup(func() { must(t, n.Close()) })
	must(t, n.Start(newTestHost()))
	_, err = n.replica.trans.InjectRequest(&raft.AppendEntriesRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: 1, Entries: sessionEntries(1, 1, 1, 1, 1, 1), LeaderCommitIndex: 1,
	}, 6*requestTimeout)
	must(t, err)
	return n
}

// installFromRelay installs a snapshot of the given entries, as if it came from a relay.
func installFromRelay(t *testing.T, n *Node, entries []*raft.Log) {
	s, last := state.New(), entries[len(entries)-1]
	for _, e := range entries {
		_, err := s.Apply(e.Index, e.Data)
		must(t, err)
	}
	var data bytes.Buffer
	size, err := s.View().WriteTo(&data)
	must(t, err)
	must(t, n.replica.relayedLog.Install(raftadapter.Origin{Term: last.Term}, &clusterpb.FeedSnapshot{
		Index: last.Index, Term: last.Term, Size: size, ConfigurationIndex: 1,
		Configuration: raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: "other", Address: "other"}}}),
	}, &data))
}

func mustHaveApplied(t *testing.T, n *Node, want string) {
	t.Helper()
	fixture.Eventually(t, "the committed entries are applied", func() bool { return n.replica.stateIndex() == n.replica.relayedLog.Committed() })
	var got []string
	for s := range n.replica.view().Sessions() {
		got = append(got, s.Host)
	}
	if fmt.Sprint(got) != want {
		t.Errorf("applied %v, want %s", got, want)
	}
}

func TestRelayedEntriesCommitNoOthers(t *testing.T) {
	n, origin := startWithUncommittedEntries(t), raftadapter.Origin{Term: 2}
	if n.replica.relayedLog.Append(origin, sessionEntries(4, 2)) == nil {
		t.Error("an entry after a gap is accepted")
	}
	must(t, n.replica.relayedLog.Append(origin, nil))
	must(t, n.replica.relayedLog.Append(origin, sessionEntries(1, 1, 1)))
	mustHaveApplied(t, n, "[1/1 2/1]")
	must(t, n.replica.relayedLog.Append(origin, sessionEntries(3, 2, 2)))
	mustHaveApplied(t, n, "[1/1 2/1 3/2 4/2]")
}

func TestRelayedSnapshotKeepsAcknowledgedEntries(t *testing.T) {
	n := startWithUncommittedEntries(t)
	installFromRelay(t, n, sessionEntries(1, 1, 1, 1))
	mustHaveApplied(t, n, "[1/1 2/1 3/1]")
	if last := n.Status().Last; last != 5 {
		t.Errorf("last index = %d, want 5", last)
	}
}

func TestRelayedSnapshotReplacesEntriesOfDeposedLeader(t *testing.T) {
	n := startWithUncommittedEntries(t)
	installFromRelay(t, n, sessionEntries(1, 1, 2, 2))
	installFromRelay(t, n, sessionEntries(1, 1, 2)) // from a lagging relay
	must(t, n.replica.relayedLog.Append(raftadapter.Origin{Term: 2}, sessionEntries(4, 2)))
	mustHaveApplied(t, n, "[1/1 2/2 3/2 4/2]")
}

// A follower may install a snapshot from a relay while the leader is still sending it entries. The
// follower must accept those entries even if the snapshot already covers some of them.
func TestEntriesBeforeTheSnapshotAreAccepted(t *testing.T) {
	n := startWithUncommittedEntries(t)
	installFromRelay(t, n, sessionEntries(1, 1, 2, 2))
	for _, entries := range [][]*raft.Log{sessionEntries(2, 2, 2, 2), sessionEntries(4, 2, 2)} {
		before, last := entries[0].Index-1, entries[len(entries)-1].Index
		answer, err := n.replica.trans.InjectRequest(&raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: 2,
			PrevLogEntry: before, PrevLogTerm: min(before, 2), Entries: entries, LeaderCommitIndex: last,
		}, 6*requestTimeout)
		if must(t, err); !answer.(*raft.AppendEntriesResponse).Success {
			t.Errorf("the entries after entry %d are refused", before)
		}
	}
	mustHaveApplied(t, n, "[1/1 2/2 3/2 4/2 5/2]")
}

// A host must reject a message whose first entry would overwrite one of its own. This makes the
// leader resend one earlier entry, which the host compares with its own to detect diverged logs. If
// the same message arrives again, the host must accept it, because the leader may have compacted
// the earlier entry.
func TestConflictWithoutOverlapIsRejectedOnce(t *testing.T) {
	n := startWithUncommittedEntries(t)
	for attempt, want := range []bool{false, true} {
		response, err := n.replica.trans.InjectRequest(&raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: 2,
			PrevLogEntry: 3, PrevLogTerm: 1, Entries: sessionEntries(4, 2),
		}, 6*requestTimeout)
		must(t, err)
		if got := response.(*raft.AppendEntriesResponse).Success; got != want {
			t.Errorf("attempt %d: success = %v, want %v", attempt+1, got, want)
		}
	}
}

// A follower must never acknowledge entries that it did not store. In this test, the transport
// decides to reject a conflicting message while raft is still processing an earlier one. The
// rejection must stand even if the earlier message removes the conflict.
func TestRejectedMessageIsNeverAcknowledged(t *testing.T) {
	var isArmed atomic.Bool
	blocked := make(chan struct{})
	n := startWithUncommittedEntries(t, func(c *Config) {
		c.fault = func(op storage.Operation) error {
			if op.Kind == storage.OpStore && isArmed.Swap(false) {
				close(blocked)
				time.Sleep(300 * time.Millisecond) // a slow disk, while raft stores the new term
			}
			return nil
		}
	})
	send := func(term, previous uint64, entries []*raft.Log) (isAcknowledged bool) {
		response, err := n.replica.trans.InjectRequest(&raft.AppendEntriesRequest{
			RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}, Term: term,
			PrevLogEntry: previous, PrevLogTerm: 1, Entries: entries,
		}, 6*requestTimeout)
		return err == nil && response.(*raft.AppendEntriesResponse).Success
	}

	isArmed.Store(true)
	var oldLeader sync.WaitGroup
	defer oldLeader.Wait()
	oldLeader.Go(func() { send(2, 2, sessionEntries(3, 1, 2)) })
	<-blocked
	if send(3, 3, sessionEntries(4, 2, 3)) && n.Status().Last != 5 {
		t.Errorf("entry 5 is acknowledged, but the log ends at entry %d", n.Status().Last)
	}
}
