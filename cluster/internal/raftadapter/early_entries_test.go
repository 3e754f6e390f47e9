package raftadapter

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/property"
)

// startIdleCluster starts a cluster whose leader has an idle pipeline to each follower. The leader
// sends only heartbeats until something is proposed.
func startIdleCluster(t *testing.T, size int) (e *electorate, leader *elector) {
	e = newElectorate(t, size)
	e.commitTimeout = patient
	leader = e.startWithLeader()
	fixture.Eventually(t, "pipelines", func() bool {
		must(t, leader.raft.Barrier(0).Error())
		return len(leader.pipelines()) == size-1
	})
	must(t, leader.raft.Barrier(0).Error())
	for _, p := range leader.pipelines() {
		fixture.Eventually(t, "an idle pipeline", func() bool {
			p.writeMu.Lock()
			defer p.writeMu.Unlock()
			return p.last != nil && lastIndex(p.last) == leader.raft.LastIndex() && p.countInFlight() == 0 &&
				len(p.early) == 0 // otherwise the next offer would find the channel full
		})
	}
	return e, leader
}

func (h *elector) pipelines() []*pipeline {
	s := &h.trans.(*Transport).pipelines
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.list)
}

// proposeEarly proposes a value, and returns once the followers have stored it while the leader's
// own append is still blocked.
func (e *electorate) proposeEarly(leader *elector, value string) (proposal raft.ApplyFuture, endAppend func(error)) {
	index := leader.raft.LastIndex() + 1
	_, endAppend = leader.hangNextAppend()
	proposal = leader.raft.Apply([]byte(value), 0)
	for _, h := range e.hosts[1:] {
		fixture.Eventually(e.t, "the early entry", func() bool { return h.raft.LastIndex() == index })
		// The response to this request shows that raft has finished with the early message.
		leader.sendRequest(h, &raft.AppendEntriesRequest{PrevLogEntry: 1, PrevLogTerm: 1})
	}
	for _, h := range e.hosts {
		if h.raft.CommitIndex() >= index {
			e.t.Errorf("host %s takes an entry for committed that the leader has not stored", h.id)
		}
	}
	return proposal, endAppend
}

// sendRequest sends a request in h's current term, and waits for the response.
func (h *elector) sendRequest(to *elector, req *raft.AppendEntriesRequest) {
	req.RPCHeader, req.Term = h.header(), h.raft.CurrentTerm()
	must(h.all.t, h.trans.AppendEntries(to.id, at(to.ip), req, new(raft.AppendEntriesResponse)))
}

func (e *electorate) awaitValue(value string) {
	for _, h := range e.hosts {
		fixture.Eventually(e.t, "the value on every host", func() bool { return h.values.get()[value] })
	}
}

func TestVotersStoreAnEntryWhileTheLeaderDoes(t *testing.T) {
	e, leader := startIdleCluster(t, 3)
	proposal, endAppend := e.proposeEarly(leader, "early")
	endAppend(nil)
	must(t, proposal.Error())
	e.awaitValue("early")
}

func TestNextLeaderCommitsAnEntryThatTheLeaderFailedToStore(t *testing.T) {
	e, leader := startIdleCluster(t, 3)
	proposal, endAppend := e.proposeEarly(leader, "early")
	endAppend(errors.New("the disk is full"))
	if proposal.Error() == nil {
		t.Error("the proposal succeeded although the leader failed to store it")
	}
	next := e.hosts[1]
	fixture.Eventually(t, "the leader steps down", func() bool { return e.leader() == nil })
	next.stand(patient)
	fixture.Eventually(t, "the value on the former leader", func() bool {
		return next.raft.Apply([]byte("later"), 0).Error() == nil && leader.values.get()["early"]
	})
	e.awaitValue("early")
}

// An entry that is sent early must not be committed if the follower fails to store it. The follower
// does not respond to early messages, so the leader must learn of the failure from the response to
// its next regular message.
func TestEntryThatTheVoterFailedToStoreIsNotCommitted(t *testing.T) {
	e, leader := startIdleCluster(t, 2)
	index := leader.raft.LastIndex() + 1
	_, endLeader := leader.hangNextAppend()
	awaitAppend, endVoter := e.hosts[1].hangNextAppend()
	proposal := leader.raft.Apply([]byte("early"), 0)
	awaitAppend()
	awaitRepeated, endRepeated := e.hosts[1].hangNextAppend()
	endVoter(errors.New("the disk is full"))
	endLeader(nil)
	awaitRepeated()
	for _, h := range e.hosts {
		if h.raft.CommitIndex() >= index {
			t.Errorf("host %s takes an entry for committed that only the leader has", h.id)
		}
	}
	endRepeated(nil) // no further proposal is needed
	must(t, proposal.Error())
	must(t, leader.raft.Apply([]byte("later"), 0).Error()) // carries the commit to the follower
	e.awaitValue("early")
}

func TestVoterThatRespondsLastGetsTheNextBatchEarly(t *testing.T) {
	e, leader := startIdleCluster(t, 2)
	trans, voter := leader.adapted.trans, e.hosts[1].id
	for _, c := range []struct {
		sync      time.Duration
		inFlight  int
		isOffered bool
	}{{0, 0, true}, {0, 1, false}, {time.Hour, 1, true}, {time.Hour, 2, false}} {
		trans.batching.mu.Lock()
		trans.batching.sync = recentMinimum{}
		trans.batching.mu.Unlock()
		trans.batching.noteSync(c.sync)
		trans.batching.noteRoundTrip(voter, 0)

		p := &pipeline{to: voter, early: make(chan []*raft.Log, 1), inFlight: make([]*pendingAppend, c.inFlight)}
		trans.pipelines.add(p)
		trans.offerEarly([]*raft.Log{{}}) // the real pipeline drops this, because it follows no entry
		trans.pipelines.remove(p)
		if isOffered := len(p.early) > 0; isOffered != c.isOffered {
			t.Errorf("with syncs of %v and %d messages in flight: offered = %v, want %v", c.sync, c.inFlight, isOffered, c.isOffered)
		}
	}
}

func TestOnlyTheNextCommandsOfTheTermAreSentEarly(t *testing.T) {
	last := &raft.AppendEntriesRequest{Term: 5, PrevLogEntry: 6, PrevLogTerm: 3, LeaderCommitIndex: 6, Entries: []*raft.Log{{Index: 7, Term: 4}}}
	for name, entries := range map[string][]*raft.Log{
		"after a gap":     {{Index: 9, Term: 5}},
		"sent already":    {{Index: 7, Term: 5}},
		"of another term": {{Index: 8, Term: 6}},
		"a configuration": {{Index: 8, Term: 5}, {Index: 9, Term: 5, Type: raft.LogConfiguration}},
	} {
		if req := earlyMessage(last, entries); req != nil {
			t.Errorf("%s: earlyMessage = %+v, want nil", name, req)
		}
	}
	var many []*raft.Log // raft appends one entry more than it sends
	for i := range uint64(MaxAppendEntries + 1) {
		many = append(many, &raft.Log{Index: 8 + i, Term: 5})
	}
	req := earlyMessage(last, many)
	if req == nil || req.PrevLogEntry != 7 || req.PrevLogTerm != 4 || req.LeaderCommitIndex != 0 || len(req.Entries) != MaxAppendEntries {
		t.Errorf("earlyMessage = %+v, want %d entries after entry 7 of term 4, and no commit", req, MaxAppendEntries)
	}
}

// TestDropEntries checks that dropEntries leaves a message's last index unchanged. Afterwards,
// PrevLogEntry and PrevLogTerm must refer to the last entry that was dropped, if any.
func TestDropEntries(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		termOf := func(index uint64) uint64 { return index / 2 }
		req := &raft.AppendEntriesRequest{PrevLogEntry: 10, PrevLogTerm: termOf(10)}
		for i := range rapid.Uint64Range(0, 5).Draw(t, "entries") {
			req.Entries = append(req.Entries, &raft.Log{Index: 11 + i, Term: termOf(11 + i)})
		}
		upTo := rapid.Uint64Range(0, 20).Draw(t, "up to")
		short := dropEntries(req, upTo)
		if lastIndex(short) != lastIndex(req) || short.PrevLogEntry != min(max(upTo, 10), lastIndex(req)) ||
			short.PrevLogTerm != termOf(short.PrevLogEntry) || (len(short.Entries) > 0 && short.Entries[0].Index != short.PrevLogEntry+1) {
			t.Fatalf("dropEntries up to %d of %+v = %+v, which has the wrong previous or last entry", upTo, req, short)
		}
	})
}
