package cluster

import (
	"bytes"
	"fmt"
	"testing"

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
func startWithUncommittedEntries(t *testing.T) *Node {
	config := testConfig(t, t.TempDir()+"/data")
	config.memberOf = storage.NewID()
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
