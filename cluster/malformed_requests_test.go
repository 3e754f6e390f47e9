package cluster

import (
	"bytes"
	"math"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd/state"
)

// TestMalformedIsRefused has a member send messages that would crash another daemon or halt the
// cluster permanently. They must be refused, and the cluster must keep working.
func TestMalformedIsRefused(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{config: withoutTimeouts})
	w := newWriter(c)
	w.files(10)
	c.agree()
	leader, victim := c.leader(), c.followers()[0]

	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(leader.address)}
	term, last := leader.replica.raft.CurrentTerm(), victim.replica.raft.LastIndex()
	members := func(all ...raft.Server) []byte { return raft.EncodeConfiguration(raft.Configuration{Servers: all}) }
	a, b := raft.Server{ID: "a", Address: "a:1"}, raft.Server{ID: "b", Address: "b:1"}
	good := members(a, b)
	configurations := map[string][]byte{
		"nothing": nil, "garbage": {0xff, 1, 2}, "cut off": good[:len(good)-2], "nobody": members(),
		"no id": members(a, raft.Server{Address: "x:1"}), "no address": members(a, raft.Server{ID: "x"}),
		"one host twice": members(a, raft.Server{ID: "a", Address: "x:1"}), "one address twice": members(a, raft.Server{ID: "x", Address: "a:1"}),
		"no voters": members(raft.Server{ID: "x", Address: "x:1", Suffrage: raft.Nonvoter}), "an unknown suffrage": members(a, raft.Server{ID: "x", Address: "x:1", Suffrage: 9}),
	}

	appends := map[string]*raft.AppendEntriesRequest{
		"no entry":        {Entries: []*raft.Log{nil}},
		"a gap":           {Entries: []*raft.Log{{Index: last + 2, Term: term}}},
		"a later term":    {Entries: []*raft.Log{{Index: last + 1, Term: term + 1}}},
		"an unknown type": {Entries: []*raft.Log{{Index: last + 1, Term: term, Type: 77}}},
		"the last term":   {Term: math.MaxUint64},
	}
	for name, bytes := range configurations {
		appends["members: "+name] = &raft.AppendEntriesRequest{Entries: []*raft.Log{{Index: last + 1, Term: term, Type: raft.LogConfiguration, Data: bytes}}}
	}
	for name, r := range appends {
		r.RPCHeader, r.Term, r.PrevLogEntry, r.PrevLogTerm = header, max(r.Term, term), last, term
		if err := leader.replica.trans.NetworkTransport.AppendEntries(victim.id, raft.ServerAddress(victim.address), r, &raft.AppendEntriesResponse{}); err == nil {
			t.Errorf("entries with %s were accepted", name)
		}
	}

	at := raft.ServerAddress(victim.address)
	if leader.replica.trans.NetworkTransport.AppendEntries(victim.id, at, &raft.AppendEntriesRequest{RPCHeader: header, Term: math.MaxUint64}, &raft.AppendEntriesResponse{}) == nil {
		t.Error("a heartbeat with the maximum term was accepted")
	}
	if leader.replica.trans.RequestVote(victim.id, at, &raft.RequestVoteRequest{RPCHeader: header, Term: math.MaxUint64, LeadershipTransfer: true}, &raft.RequestVoteResponse{}) == nil {
		t.Error("a vote request with the maximum term was accepted")
	}
	for name, members := range configurations {
		r := &raft.InstallSnapshotRequest{RPCHeader: header, SnapshotVersion: raft.SnapshotVersionMax, Term: term, LastLogIndex: last, LastLogTerm: term, Configuration: members}
		if leader.replica.trans.InstallSnapshot(victim.id, at, r, &raft.InstallSnapshotResponse{}, bytes.NewReader(nil)) == nil {
			t.Errorf("a snapshot with a malformed configuration (%s) was accepted", name)
		}
	}

	w.files(10)
	c.agree()
	if now := victim.replica.raft.CurrentTerm(); now > 1000 {
		t.Errorf("term = %d, want it unaffected by the malformed messages", now)
	}
}

// TestUnknownCommandsAreNotAppended checks that the leader refuses a forwarded command that no host
// can apply. If such a command reached the log, it would stop all hosts.
func TestUnknownCommandsAreNotAppended(t *testing.T) {
	c := newTestCluster(t, 2, testOptions{})
	from := c.followers()[0]
	link, err := from.roster.port.Connect(t.Context(), c.leader().address)
	must(t, err)
	defer link.Close()
	stream, err := clusterpb.NewClusterClient(link).Forward(t.Context())
	must(t, err)

	entries := [][]byte{{0xff}, nil, {8, 99}, state.EncodeEntry(nil)}
	in := &clusterpb.ForwardIn{}
	for i, e := range entries {
		in.Entries = append(in.Entries, &clusterpb.ForwardEntry{Id: uint64(i + 1), Entry: e})
	}
	must(t, stream.Send(in))

	failed := 0
	for answered := uint64(0); answered < uint64(len(entries)); {
		out, err := stream.Recv()
		must(t, err)
		answered = max(answered, out.Answered)
		failed += len(out.Failed)
	}
	if failed != len(entries)-1 {
		t.Errorf("%d of %d entries are refused", failed, len(entries)-1)
	}
	c.agree()
}
