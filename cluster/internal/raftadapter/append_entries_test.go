package raftadapter

import (
	"errors"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/property"
)

// TestSplitMessage checks that the parts of a split message are consecutive and contain all its
// entries in order. A part may exceed MessageBytes only if it consists of a single entry.
func TestSplitMessage(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		req := &raft.AppendEntriesRequest{Term: 9, PrevLogEntry: 4, PrevLogTerm: 2, LeaderCommitIndex: 5}
		for i, size := range rapid.SliceOfN(rapid.IntRange(0, MessageBytes*3/2), 0, 12).Draw(t, "sizes") {
			req.Entries = append(req.Entries, &raft.Log{Index: 5 + uint64(i), Term: 3 + uint64(i/4), Data: make([]byte, size)})
		}
		var all []*raft.Log
		index, term := req.PrevLogEntry, req.PrevLogTerm
		for part, rest := splitMessage(req); ; part, rest = splitMessage(nextMessage(part, rest)) {
			if part.PrevLogEntry != index || part.PrevLogTerm != term || part.Term != req.Term || part.LeaderCommitIndex != req.LeaderCommitIndex {
				t.Fatalf("after entry %d of term %d comes %+v", index, term, part)
			}
			size := 0
			for _, l := range part.Entries {
				size += len(l.Data)
				index, term = l.Index, l.Term
			}
			if size > MessageBytes && len(part.Entries) > 1 {
				t.Fatalf("%d entries of %d bytes in one message", len(part.Entries), size)
			}
			all = append(all, part.Entries...)
			if len(rest) == 0 {
				break
			}
		}
		if !slices.Equal(all, req.Entries) {
			t.Fatalf("the parts have %d entries, want the original %d in order", len(all), len(req.Entries))
		}
	})
}

// TestMessageCommitsWhatItVouchesFor checks that a follower commits nothing beyond the last entry
// that a message carries or refers to. Here the follower has a stale entry at an index that the new
// leader has committed but not sent yet.
//
// Both the sender and the receiver cap the commit index (see limitCommit). Each cap must work on
// its own, so each subtest runs one side as an older version that lacks the cap.
func TestMessageCommitsWhatItVouchesFor(t *testing.T) {
	for _, old := range []string{"leader", "follower"} {
		t.Run("old "+old, func(t *testing.T) {
			e := newElectorate(t, 3)
			follower, leader := e.hosts[0], e.hosts[1]
			must(t, follower.log.StoreLog(&raft.Log{Index: 2, Term: 1, Type: raft.LogCommand, Data: []byte("stale")}))
			follower.released = old == "follower"
			follower.start(e.address(0), patient)
			leader.start(e.address(1), patient)
			e.tell(leader)

			send := leader.trans.AppendEntries
			if old == "leader" {
				send = leader.trans.(*Transport).NetworkTransport.AppendEntries
			}
			var resp raft.AppendEntriesResponse
			must(t, send(follower.id, at(follower.ip), &raft.AppendEntriesRequest{
				RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(at(leader.ip))},
				Term:      2, PrevLogEntry: 1, PrevLogTerm: 1, LeaderCommitIndex: 3,
			}, &resp))
			if commit := follower.raft.CommitIndex(); !resp.Success || commit != 1 {
				t.Errorf("success = %t, commit index = %d; want true, 1", resp.Success, commit)
			}
		})
	}
}

func TestNothingIsSentInAnEarlierTerm(t *testing.T) {
	p, from, to := openPipeline(t)
	_, err := from.trans.(*Transport).InjectRequest(emptyRequest(3), patient)
	must(t, err)
	_, piped := p.AppendEntries(from.messageAfter(1, 1), new(raft.AppendEntriesResponse))
	single := from.trans.AppendEntries(to.id, at(to.ip), from.messageAfter(1, 1), new(raft.AppendEntriesResponse))
	if !errors.Is(piped, errDeposed) || !errors.Is(single, errDeposed) || to.raft.LastIndex() != 1 {
		t.Errorf("pipelined send = %v, single send = %v, follower's last index = %d; want errDeposed twice and 1", piped, single, to.raft.LastIndex())
	}
}
