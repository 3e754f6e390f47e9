package raftadapter

import (
	"fmt"
	"testing"

	"github.com/hashicorp/raft"
)

// openPipeline starts two hosts that elect no leader, and returns a pipeline from the first to the
// second.
func openPipeline(t *testing.T) (p raft.AppendPipeline, from, to *elector) {
	e := newElectorate(t, 3)
	from, to = e.hosts[0], e.hosts[1]
	from.start(from.ip, patient)
	to.start(to.ip, patient)
	e.tell(from)
	from.sendHeartbeat(to, 2)
	p, err := from.trans.AppendEntriesPipeline(to.id, at(to.ip))
	must(t, err)
	t.Cleanup(func() { p.Close() })
	return p, from, to
}

// messageAfter returns a message in term 2 that carries one entry. The given index and term
// identify the entry before it.
func (h *elector) messageAfter(index, term uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{
		RPCHeader: h.header(), Term: 2, PrevLogEntry: index, PrevLogTerm: term, Entries: []*raft.Log{{Index: index + 1, Term: 2}},
	}
}

// After a follower rejects a message, raft stops reading the pipeline's responses but may keep
// sending on it. Those sends must fail rather than block.
func TestPipelineEndsAtARefusal(t *testing.T) {
	p, from, _ := openPipeline(t)
	for index, isAccepted := range []bool{true, false} {
		_, err := p.AppendEntries(from.messageAfter(uint64(index+1), 1), new(raft.AppendEntriesResponse))
		must(t, err)
		if a := <-p.Consumer(); a.Error() != nil || a.Response().Success != isAccepted || a.Response().Term != 2 {
			t.Fatalf("response to message %d = %+v, %v; want success %v in term 2", index, a.Response(), a.Error(), isAccepted)
		}
	}
	_, first := p.AppendEntries(from.messageAfter(2, 2), new(raft.AppendEntriesResponse))
	_, second := p.AppendEntries(from.messageAfter(3, 2), new(raft.AppendEntriesResponse))
	if first == nil && second == nil {
		t.Error("the pipeline still accepts messages after a rejection")
	}
}

func TestPipelineChecksMessages(t *testing.T) {
	p, from, to := openPipeline(t)
	req := from.messageAfter(1, 1)
	req.Entries[0].Type = 77 // raft would panic
	_, err := p.AppendEntries(req, new(raft.AppendEntriesResponse))
	must(t, err)
	if a := <-p.Consumer(); a.Error() == nil || a.Response().Success || to.raft.LastIndex() != 1 {
		t.Errorf("response = %+v, %v, last index = %d; want an error and last index 1", a.Response(), a.Error(), to.raft.LastIndex())
	}
}

// This is the pipelined variant of TestMessageCommitsWhatItVouchesFor. When a follower receives a
// message, it must commit nothing beyond the last entry that the message carries or refers to.
func TestPipelineCommitsWhatItVouchesFor(t *testing.T) {
	p, from, to := openPipeline(t)
	stale := from.messageAfter(1, 1)
	empty := &raft.AppendEntriesRequest{RPCHeader: from.header(), Term: 3, PrevLogEntry: 1, PrevLogTerm: 1, LeaderCommitIndex: 2}
	for _, req := range []*raft.AppendEntriesRequest{stale, empty} {
		_, err := p.AppendEntries(req, new(raft.AppendEntriesResponse))
		must(t, err)
		must(t, (<-p.Consumer()).Error())
	}
	if commit := to.raft.CommitIndex(); commit != 1 {
		t.Errorf("follower's commit index = %d, want 1", commit)
	}
}

func TestHostsWithoutPipelinesGetEntries(t *testing.T) {
	for _, old := range []int{0, 1} {
		t.Run(fmt.Sprint("host ", old), func(t *testing.T) {
			e := newElectorate(t, 2)
			e.hosts[old].released = true
			leader := e.startWithLeader()
			for i := range 10 {
				must(t, leader.raft.Apply(fmt.Append(nil, i), 0).Error())
			}
		})
	}
}
