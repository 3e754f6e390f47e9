package raftadapter

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// The stable store keys under which raft records its last vote.
const (
	keyVoteTerm      = "LastVoteTerm"
	keyVoteCandidate = "LastVoteCand"
)

// patient is a timeout longer than any test, so that no host campaigns on its own.
const patient = 10 * time.Minute

// ask makes h request a vote from the given voter. Normally h identifies itself by its ID. To
// imitate the first release (commit 2620714), which used addresses instead, pass an address as the
// last argument.
func (h *elector) ask(voter *elector, term uint64, by string) (granted bool) {
	h.all.t.Helper()
	h.all.tell(h)
	req := &raft.RequestVoteRequest{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(h.id), Addr: []byte(at(h.ip))},
		Term:      term, LastLogIndex: 1, LastLogTerm: 1, LeadershipTransfer: true,
	}
	(*voteRequest)(req).Candidate = req.Addr // as raft does
	send := h.trans.RequestVote
	if by != "" {
		req.Addr = []byte(by)
		send = h.trans.(*Transport).NetworkTransport.RequestVote
	}
	var resp raft.RequestVoteResponse
	must(h.all.t, retryStaleConn(func() error { return send(voter.id, at(voter.ip), req, &resp) }))
	return resp.Granted
}

// TestVoteAfterAnAddressChange checks that a voter grants a second vote in the same term only to
// the original candidate, even if another host now has that candidate's address. This must also
// hold if the candidate runs an older version, or if the voter changes versions between the two
// votes.
func TestVoteAfterAnAddressChange(t *testing.T) {
	e := newElectorate(t, 3)
	voter, first, second := e.hosts[0], e.hosts[1], e.hosts[2]
	former := string(at(first.ip))
	second.start(first.ip, patient)
	first.start(e.address(3), patient)
	for i, x := range []struct {
		name      string
		stored    string // how the vote for first is stored
		released  bool   // the voter now runs 2620714
		candidate *elector
		by        string // see ask
		granted   bool
	}{
		{name: "the same host", stored: string(first.id), candidate: first, granted: true},
		{name: "another host", stored: string(first.id), candidate: second},
		{name: "another host, of 2620714", stored: string(first.id), candidate: second, by: former},
		{name: "stored by 2620714, another host", stored: former, candidate: second},
		{name: "stored by 2620714, another host, of 2620714", stored: former, candidate: second, by: former},
		{name: "read by 2620714, the same host", stored: string(first.id), released: true, candidate: first, granted: true},
		{name: "read by 2620714, another host, of 2620714", stored: string(first.id), released: true, candidate: second, by: former},
		{name: "stored and read by 2620714, another host", stored: former, released: true, candidate: second},
	} {
		term := uint64(i + 2)
		must(t, voter.store.SetUint64([]byte("CurrentTerm"), term))
		must(t, voter.store.SetUint64([]byte(keyVoteTerm), term))
		must(t, voter.store.Set([]byte(keyVoteCandidate), []byte(x.stored)))
		voter.released = x.released
		voter.start(voter.ip, patient)
		if got := x.candidate.ask(voter, term, x.by); got != x.granted {
			t.Errorf("%s: granted %v, want %v", x.name, got, x.granted)
		}
		// The book must keep the candidate's address even without the host list or gossip.
		voter.book.Update(nil, state.New().View())
		if got := voter.book.AddressOf(string(x.candidate.id)); !x.released && got != string(at(x.candidate.ip)) {
			t.Errorf("%s: the voter takes the candidate to be at %s, want %s", x.name, got, at(x.candidate.ip))
		}
		voter.stop()
	}
}

// TestVotesAreStoredByID elects a host, and checks that both its own vote and the other voter's are
// stored by ID.
func TestVotesAreStoredByID(t *testing.T) {
	e := newElectorate(t, 3)
	candidate, voter := e.hosts[0], e.hosts[1]
	for _, h := range []*elector{candidate, voter} {
		h.start(h.ip, patient)
		e.tell(h)
	}
	candidate.stand(time.Minute)
	fixture.Eventually(t, "a leader", func() bool { return candidate.raft.State() == raft.Leader })
	for _, h := range []*elector{candidate, voter} {
		vote, err := h.store.Get([]byte(keyVoteCandidate))
		if must(t, err); string(vote) != string(candidate.id) {
			t.Errorf("the vote is stored as %q, want the host's id %s", vote, candidate.id)
		}
	}
	// While the voter has a leader, it refuses every candidate with a different address, so the
	// leader's ID must decode to its address.
	fixture.Eventually(t, "the voter follows", func() bool { return voter.adapted.Leader().ID == candidate.id })
	if got, want := voter.trans.DecodePeer([]byte(candidate.id)), at(candidate.ip); got != want {
		t.Errorf("the leader as a candidate is %s, want %s", got, want)
	}
}

// TestVoteIsStoredWhole checks that a vote is stored atomically: a crash between raft's writes of
// the term and of the candidate must leave the previous vote intact. It also checks that a second
// vote in the same or an earlier term is refused.
func TestVoteIsStoredWhole(t *testing.T) {
	e := newElectorate(t, 1)
	h := e.hosts[0]
	h.start(h.ip, patient)
	votes := func() *storage.VoteStore { return h.newVoteStore(nil) }
	vote := func(v *storage.VoteStore, term uint64, candidate string) error {
		must(t, v.SetUint64([]byte(keyVoteTerm), term))
		return v.Set([]byte(keyVoteCandidate), []byte(candidate))
	}

	must(t, vote(votes(), 5, "x"))
	must(t, votes().SetUint64([]byte(keyVoteTerm), 6)) // crash before the second write
	for _, term := range []uint64{4, 5} {
		if vote(votes(), term, "y") == nil {
			t.Errorf("a vote in term %d is stored after one in term 5", term)
		}
	}

	v := votes()
	term, err := v.GetUint64([]byte(keyVoteTerm))
	must(t, err)
	candidate, err := v.Get([]byte(keyVoteCandidate))
	if must(t, err); term != 5 || string(candidate) != "x" {
		t.Errorf("stored vote = %q in term %d, want x in term 5", candidate, term)
	}
	must(t, vote(v, 6, "y"))
}

// Only raft's main goroutine may change the term or role, so a heartbeat must leave them alone if
// that goroutine is too busy to handle it. The heartbeat must still get a response, and count as
// contact with the leader.
func TestHeartbeatsWaitForRaftsMainGoroutine(t *testing.T) {
	e := newElectorate(t, 3)
	leader, follower := e.hosts[0], e.hosts[1]
	leader.start(leader.ip, patient)
	follower.start(follower.ip, patient)
	e.tell(leader)

	awaitAppend, end := follower.hangNextAppend()
	appended := make(chan error, 1)
	go func() {
		appended <- leader.trans.AppendEntries(follower.id, at(follower.ip), leader.messageAfter(1, 1), new(raft.AppendEntriesResponse))
	}()
	awaitAppend()

	leader.sendHeartbeat(follower, 5)
	if term := follower.raft.CurrentTerm(); term != 2 {
		t.Errorf("the term has become %d while raft's main goroutine appends in term 2", term)
	}
	if follower.adapted.LastContact().IsZero() {
		t.Error("the heartbeat does not count as contact")
	}

	end(nil)
	must(t, <-appended)
	fixture.Eventually(t, "the new term", func() bool {
		leader.sendHeartbeat(follower, 5)
		return follower.raft.CurrentTerm() == 5
	})
}

// TestDeposedLeaderAppendsNothing checks that a leader stops appending once a heartbeat has told it
// about its successor. The risk is that raft's main goroutine is idle, misses the change of role,
// and appends one more entry. That entry would carry the successor's term, so the host would later
// mistake it for the successor's entry and apply it.
func TestDeposedLeaderAppendsNothing(t *testing.T) {
	e := newElectorate(t, 3)
	old, successor := e.startWithLeader(), e.hosts[1]
	last, term := old.raft.LastIndex(), old.raft.CurrentTerm()+1
	fixture.Eventually(t, "the successor's term", func() bool {
		successor.sendHeartbeat(old, term)
		return old.raft.CurrentTerm() == term
	})
	if err := old.raft.Apply([]byte("stale"), 0).Error(); err == nil {
		t.Error("a deposed leader commits an entry")
	}
	var appended raft.Log
	if old.log.GetLog(last+1, &appended) == nil {
		t.Errorf("a deposed leader has appended an entry of term %d, in which it never led", appended.Term)
	}
}

// A leader whose disk hangs during an append must step down as soon as it gets a heartbeat from a
// new leader. The entry that it was appending must keep its original term.
func TestLeaderWithHangingDiskStepsDown(t *testing.T) {
	e := newElectorate(t, 3)
	old, successor := e.startWithLeader(), e.hosts[1]
	term := old.raft.CurrentTerm()
	awaitAppend, end := old.hangNextAppend()
	proposal := old.raft.Apply([]byte("slow"), 0)
	awaitAppend()
	successor.sendHeartbeat(old, term+1)
	if role := old.adapted.State(); role != raft.Follower {
		t.Errorf("after the heartbeat of its successor the host is %v", role)
	}
	end(nil)
	_ = proposal.Error() // the entry may or may not be committed
	var last raft.Log
	if must(t, old.log.GetLog(old.raft.LastIndex(), &last)); last.Term != term {
		t.Errorf("the last entry has term %d, want %d", last.Term, term)
	}
}
