package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/wire"
)

// When its machine or network fails, a leader disappears without a message. raft alone would find another one slowly: each voter starts an
// election when its own timeout ends. A voter that has not noticed the failure refuses its vote, and so does a voter with a longer log; the
// refused candidate then waits for seconds.
//
// So the voters ask each other first. A voter that misses the leader asks the others whether they miss it too, and how long their logs are.
// An election starts once a majority misses the leader. Of these voters the one with the longest log is the candidate, and all vote for it.
//
//	          a leads          a fails
//	b ───────────●──────────────────── misses a ── asks c: no ────────── is asked by c, has a longer log; asks c: yes ── is the candidate
//	c ─────────────────●─────────────────────────── misses a ── asks b: yes ──┘
//
// A voter that lost only its own link to the leader learns that the others hear it, and does nothing. If only the daemon of the leader has
// ended, the others notice at once: the link breaks, and the leader's port refuses connections.
//
// An election is lost when too many voters have refused (election_tally.go). The next one starts at once, in a new term in which every
// voter can vote again.
//
// The waits for other hosts and for this host's raft are fractions of Config.miss.

// stragglerTime is how long to wait for the answers of the remaining voters after a majority has answered.
const stragglerTime = 30 * time.Millisecond

// minRetry is the pause before the next election after two lost ones. It is doubled each time.
const minRetry = 20 * time.Millisecond

// leaderStop is the end of a leader's daemon, as a host that followed it noticed it.
type leaderStop struct {
	leader raftadapter.Leader
	at     time.Time
}

// noteLeaderStopped notes that the daemon of a leader has ended, unless that is noted already and the leader was not heard since.
func (n *Node) noteLeaderStopped(l raftadapter.Leader) {
	if was := n.leaderStopped.Load(); was == nil || was.leader != l || n.raft.LastContact().After(was.at) {
		n.leaderStopped.Store(&leaderStop{l, time.Now()})
		signal(n.checkLeader)
	}
}

// watchLeader is the goroutine that starts an election when there is no leader.
func (n *Node) watchLeader() {
	next := time.NewTimer(0)
	defer next.Stop()
	var missing, started time.Time // since when a majority misses the leader, and when this host last started an election
	var oldLeader raft.ServerID
	pause := time.Duration(0) // after the last election, as it may take long on slow disks
	retry := time.Duration(0) // likewise if the last election is lost
	for {
		select {
		case <-n.stop:
			return
		case <-n.checkLeader:
		case <-next.C:
		}
		missed, again := n.missesLeader()
		if !slices.Contains(n.voters(), raft.ServerID(n.id())) {
			again = 4 * n.config.miss
		}
		next.Reset(again)
		if !missed || !n.mayStand() {
			missing, pause, retry = time.Time{}, 0, 0
			continue
		}
		wait := pause
		if n.tally.isLost() {
			wait = retry
		}
		if left := wait - time.Since(started); left > 0 {
			next.Reset(min(left, again))
			continue
		}
		if missing.IsZero() {
			oldLeader = n.leader().ID
		}
		majority, isCandidate := n.pollVoters()
		switch {
		case !majority:
			missing = time.Time{}
			continue
		case missing.IsZero():
			missing = time.Now()
		}
		if started.After(missing) {
			missing = started // otherwise two hosts that started elections at once would continue to do so
		}
		// If another voter is the candidate, this host waits for it first.
		if missed, _ = n.missesLeader(); !missed || !isCandidate && time.Since(missing) < n.config.miss {
			continue
		}
		n.startElection(oldLeader)
		if pause > 0 {
			retry = min(max(2*retry, minRetry), n.config.miss)
		}
		started, pause = time.Now(), max(2*pause, n.config.miss)
	}
}

// mayStand reports whether this host may start an election. A host whose log fails would win, fail
// again and step down, over and over. So it leaves the election to the others for a while.
func (n *Node) mayStand() bool {
	voters := n.voters()
	return slices.Contains(voters, raft.ServerID(n.id())) && (len(voters) == 1 || !n.raft.IsLogFailing(failedFactor*n.config.miss))
}

// failedFactor is how long a host does not stand after a failed append, in multiples of Config.miss.
const failedFactor = 3

// missesLeader reports whether this host misses the leader, and when to check again. A leader contacts a host that has just started soon.
func (n *Node) missesLeader() (missed bool, again time.Duration) {
	soon, late := n.config.miss/2, 4*n.config.miss
	switch state := n.raft.State(); {
	case state != raft.Follower && state != raft.Candidate:
		return false, late
	case state == raft.Candidate, slices.Equal(n.voters(), []raft.ServerID{raft.ServerID(n.id())}):
		return true, soon
	}
	contact := n.raft.LastContact()
	if s, l := n.leaderStopped.Load(), n.leader(); s != nil && (s.leader == l || l == raftadapter.Leader{}) && !contact.After(s.at) {
		return true, soon
	}
	if contact.IsZero() {
		contact = n.startTime.Add(-n.config.miss * 3 / 4)
	}
	if left := n.config.miss - time.Since(contact); left > 0 {
		return false, left
	}
	return true, soon
}

// logEnd is the last entry of a log.
type logEnd struct{ term, index uint64 }

// logEnd returns the last entry of this host's log, or of its snapshot if that is newer.
func (n *Node) logEnd() (end logEnd) {
	end.term, end.index = n.raft.LastEntry()
	return end
}

// candidate is a voter that misses the leader.
type candidate struct {
	id string
	logEnd
}

// precedes reports whether c should be the candidate rather than o. The voter with the shorter log would get no votes.
func (c candidate) precedes(o candidate) bool {
	return cmp.Or(cmp.Compare(c.term, o.term), cmp.Compare(c.index, o.index), cmp.Compare(c.id, o.id)) > 0
}

// pollVoters asks the other voters. It reports whether a majority of all voters misses the leader, and whether this host should be the
// candidate. A voter that precedes this host checks the leader itself when it is asked.
func (n *Node) pollVoters() (majority, isCandidate bool) {
	ctx, cancel := context.WithTimeout(context.Background(), n.config.miss/2)
	defer cancel()
	self, voters, oldLeader := candidate{n.id(), n.logEnd()}, n.voters(), n.leader().ID
	answers := make(chan *candidate, len(voters))
	asked, missing, needed := 0, 1, len(voters)/2+1
	for _, id := range voters {
		if string(id) != self.id && id != oldLeader {
			asked++
			n.goroutines.Go(func() { answers <- n.askVoter(ctx, string(id), self.logEnd) })
		}
	}
	isCandidate = true
	var late <-chan time.Time
	for ; asked > 0; asked-- {
		select {
		case c := <-answers:
			if c == nil {
				continue
			}
			isCandidate = isCandidate && !c.precedes(self)
			if missing++; missing == needed {
				late = time.After(stragglerTime)
			}
		case <-late:
			return true, isCandidate
		}
	}
	return missing >= needed, isCandidate
}

// askVoter asks one voter whether it misses the leader. It returns nil if it does not, or does not answer. end is the end of this host's
// log.
func (n *Node) askVoter(ctx context.Context, id string, end logEnd) *candidate {
	c, err := n.connect(ctx, id)
	if err != nil {
		n.silent.set(id, true)
		return nil
	}
	defer c.Close()
	a, err := clusterpb.NewClusterClient(c).Vacant(ctx, &clusterpb.VacantRequest{LastTerm: end.term, LastIndex: end.index, Address: n.book.Own})
	n.silent.set(id, err != nil)
	if err != nil || !a.Missed {
		return nil
	}
	return &candidate{id, logEnd{a.LastTerm, a.LastIndex}}
}

// Vacant answers a voter that misses the leader. That one may know of a vote of this host which this
// host has not learned of yet. A host that may not stand tells no end of its log, so that no voter
// waits for it.
func (s *service) Vacant(ctx context.Context, req *clusterpb.VacantRequest) (*clusterpb.VacantAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	n := s.node
	from, _ := wire.PeerOf(ctx)
	missed, _ := n.missesLeader()
	if missed { // else the leader checks a new address first: see findRunningCopy
		n.book.NoteAddress(from.Host, req.Address)
	}
	if !n.mayStand() {
		return &clusterpb.VacantAnswer{Missed: missed}, nil
	}
	self := candidate{n.id(), n.logEnd()}
	if missed && self.precedes(candidate{from.Host, logEnd{req.LastTerm, req.LastIndex}}) {
		signal(n.checkLeader)
	}
	return &clusterpb.VacantAnswer{Missed: missed, LastTerm: self.term, LastIndex: self.index}, nil
}

// startElection makes this host a candidate at once.
func (n *Node) startElection(oldLeader raft.ServerID) {
	voters := n.voters()
	if len(voters) > 1 {
		n.log.Info("there is no leader: this host starts an election")
	}
	n.raft.StartElection(n.config.miss/4, func(term uint64) { n.tally.begin(term, voters, oldLeader) })
}

// voteAnswered gets the answer to each request for a vote.
func (n *Node) voteAnswered(voter raft.ServerID, term uint64, granted bool) {
	if !granted && n.tally.addRefusal(term, voter) {
		signal(n.checkLeader)
	}
}
