package cluster

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// When its machine or network fails, a leader disappears without a message. raft alone would find
// another one slowly: each voter starts an election when its own timeout ends. A voter that has not
// noticed the failure refuses its vote, and so does a voter with a longer log; the refused
// candidate then waits for seconds.
//
// So the voters ask each other first. A voter that misses the leader asks the others whether they
// miss it too, and how long their logs are. An election starts once a majority misses the leader.
// Of these voters the one with the longest log is the candidate, and all vote for it.
//
//  1. The leader a fails.
//  2. b misses a, and asks c. c still hears a, and says no.
//  3. c misses a too, and asks b. b says yes.
//  4. b has the longer log, so it asks c again. c says yes, and b is the candidate.
//
// A voter that lost only its own link to the leader learns that the others hear it, and does
// nothing. If only the daemon of the leader has ended, the others notice at once: the link breaks,
// and the leader's port refuses connections.
//
// An election is lost when too many voters have refused (election_tally.go). The next one starts at
// once, in a new term in which every voter can vote again.
//
// The waits for other hosts and for this host's raft are fractions of Config.leaderTimeout.

// stragglerTime is how long to wait for the answers of the remaining voters after a majority has
// answered.
const stragglerTime = 30 * time.Millisecond

// minElectionBackoff is the pause before the next election after two lost ones. It is doubled each time.
const minElectionBackoff = 20 * time.Millisecond

// elector notices that the leader is gone, and starts an election if this host is the best
// candidate.
type elector struct {
	*localHost
	replica *replica
	roster  *roster

	lastLeaderStop atomic.Pointer[leaderStop]
	refusals       refusalCounter
	unresponsive   hostSet // voters that did not answer this host's last poll
}

// leaderStop is the end of a leader's daemon, as a host that followed it noticed it.
type leaderStop struct {
	leader raftadapter.Leader
	at     time.Time
}

// noteLeaderStopped notes that the daemon of a leader has ended, unless that is noted already and
// the leader was not heard since.
func (e *elector) noteLeaderStopped(l raftadapter.Leader) {
	if was := e.lastLeaderStop.Load(); was == nil || was.leader != l ||
		e.replica.raft.LastContact().After(was.at) {
		e.lastLeaderStop.Store(&leaderStop{l, time.Now()})
		signal(e.wakeups.checkLeader)
	}
}

// watchLeader is the goroutine that starts an election when there is no leader.
func (e *elector) watchLeader() {
	next := time.NewTimer(0)
	defer next.Stop()
	// since when a majority misses the leader, and when this host last started an election
	var missing, started time.Time
	var oldLeader raft.ServerID
	pause := time.Duration(0) // after an election that is still open; slow disks may delay it
	retry := time.Duration(0) // the pause after an election that is known to be lost
	for {
		select {
		case <-e.stop:
			return
		case <-e.wakeups.checkLeader:
		case <-next.C:
		}
		missed, again := e.isLeaderMissing()
		if !slices.Contains(e.roster.voters(), raft.ServerID(e.id())) {
			again = 4 * e.config.leaderTimeout
		}
		next.Reset(again)
		if !missed || !e.mayCampaign() {
			missing, pause, retry = time.Time{}, 0, 0
			continue
		}
		wait := pause
		if e.refusals.isLost() {
			wait = retry
		}
		if left := wait - time.Since(started); left > 0 {
			next.Reset(min(left, again))
			continue
		}
		if missing.IsZero() {
			oldLeader = e.replica.leader().ID
		}
		majority, isCandidate := e.pollVoters()
		switch {
		case !majority:
			missing = time.Time{}
			continue
		case missing.IsZero():
			missing = time.Now()
		}
		if started.After(missing) {
			// otherwise two hosts that started elections at once would continue to do so
			missing = started
		}
		// If another voter is the candidate, this host waits for it first.
		if missed, _ = e.isLeaderMissing(); !missed ||
			!isCandidate && time.Since(missing) < e.config.leaderTimeout {
			continue
		}
		e.startElection(oldLeader)
		if pause > 0 {
			retry = min(max(2*retry, minElectionBackoff), e.config.leaderTimeout)
		}
		started, pause = time.Now(), max(2*pause, e.config.leaderTimeout)
	}
}

// mayCampaign reports whether this host may start an election. A host whose log fails would win, fail
// again and step down, over and over. So it leaves the election to the others for a while.
func (e *elector) mayCampaign() bool {
	voters := e.roster.voters()
	return slices.Contains(voters, raft.ServerID(e.id())) && !e.IsMoveUnconfirmed() && e.Err() == nil &&
		(len(voters) == 1 || !e.replica.raft.IsLogFailing(failedLogFactor*e.config.leaderTimeout))
}

// failedLogFactor is how long a host does not stand after a failed append, in multiples of
// Config.leaderTimeout.
const failedLogFactor = 3

// isLeaderMissing reports whether this host takes the leader for gone, and when to check again. A host
// that has just started waits only a quarter of the timeout, because a living leader would contact
// it at once.
func (e *elector) isLeaderMissing() (missed bool, again time.Duration) {
	soon, late := e.config.leaderTimeout/2, 4*e.config.leaderTimeout
	switch state := e.replica.raft.State(); {
	case state != raft.Follower && state != raft.Candidate:
		return false, late
	case state == raft.Candidate, slices.Equal(e.roster.voters(), []raft.ServerID{raft.ServerID(e.id())}):
		return true, soon
	}
	contact := e.replica.raft.LastContact()
	if s, l := e.lastLeaderStop.Load(), e.replica.leader(); s != nil &&
		(s.leader == l || l == raftadapter.Leader{}) && !contact.After(s.at) {
		return true, soon
	}
	if contact.IsZero() {
		contact = e.startTime.Add(-e.config.leaderTimeout * 3 / 4)
	}
	if left := e.config.leaderTimeout - time.Since(contact); left > 0 {
		return false, left
	}
	return true, soon
}

// candidate is a voter that misses the leader.
type candidate struct {
	id string
	logEnd
}

// outranks reports whether c should be the candidate rather than o. The longer log wins, because a
// voter with a shorter log would not get the other one's vote. The IDs decide between equal logs.
func (c candidate) outranks(o candidate) bool {
	return cmp.Or(cmp.Compare(c.term, o.term), cmp.Compare(c.index, o.index), cmp.Compare(c.id, o.id)) > 0
}

// pollVoters asks the other voters. It reports whether a majority of all voters misses the leader,
// and whether this host should be the candidate. A voter that precedes this host checks the leader
// itself when it is asked.
func (e *elector) pollVoters() (majority, isCandidate bool) {
	self, voters, oldLeader := candidate{e.id(), e.replica.logEnd()}, e.roster.voters(), e.replica.leader().ID
	answers := make(chan *candidate, len(voters))
	asked, missing, needed := 0, 1, len(voters)/2+1
	for _, id := range voters {
		switch {
		case string(id) == self.id:
		case id == oldLeader: // no election waits for it; its answer only shows whether it is silent
			e.goroutines.Go(func() { e.pollVoter(string(id), self.logEnd) })
		default:
			asked++
			e.goroutines.Go(func() { answers <- e.pollVoter(string(id), self.logEnd) })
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
			isCandidate = isCandidate && !c.outranks(self)
			missing++
			if missing == needed {
				late = time.After(stragglerTime)
			}
		case <-late:
			return true, isCandidate
		}
	}
	return missing >= needed, isCandidate
}

// pollVoter asks one voter whether it misses the leader. It returns nil if it does not, or does not
// answer. end is the end of this host's log.
func (e *elector) pollVoter(id string, end logEnd) *candidate {
	ctx, cancel := context.WithTimeout(context.Background(), e.config.leaderTimeout/2)
	defer cancel()
	c, err := e.roster.connect(ctx, id)
	if err != nil {
		e.unresponsive.set(id, true)
		return nil
	}
	defer c.Close()
	a, err := clusterpb.NewClusterClient(c).Vacant(ctx, &clusterpb.VacantRequest{
		LastTerm: end.term, LastIndex: end.index, Address: e.roster.book.Own,
	})
	e.unresponsive.set(id, err != nil)
	if err != nil || !a.Missed {
		return nil
	}
	return &candidate{id, logEnd{a.LastTerm, a.LastIndex}}
}

// handlePoll tells another voter whether this host misses the leader too. It answers also if this
// host knows of no vote of its own, since the caller may have a newer configuration. If this host
// may not stand, the answer lacks the end of its log, so that no voter waits for it.
func (e *elector) handlePoll(ctx context.Context, req *clusterpb.VacantRequest) (*clusterpb.VacantAnswer, error) {
	if err := e.checkMember(ctx); err != nil {
		return nil, err
	}
	from, _ := wire.PeerOf(ctx)
	missed, _ := e.isLeaderMissing()
	missed = missed && !e.IsMoveUnconfirmed() // the caller must not count on this vote
	if missed {                               // else the leader checks a new address first: see findRunningCopy
		e.roster.book.NoteAddress(from.Host, req.Address)
	}
	if !e.mayCampaign() {
		return &clusterpb.VacantAnswer{Missed: missed}, nil
	}
	self := candidate{e.id(), e.replica.logEnd()}
	if missed && self.outranks(candidate{from.Host, logEnd{req.LastTerm, req.LastIndex}}) {
		signal(e.wakeups.checkLeader)
	}
	return &clusterpb.VacantAnswer{Missed: missed, LastTerm: self.term, LastIndex: self.index}, nil
}

// startElection makes this host a candidate at once.
func (e *elector) startElection(oldLeader raft.ServerID) {
	voters := e.roster.voters()
	if len(voters) > 1 {
		e.log.Info("there is no leader: this host starts an election")
	}
	e.replica.raft.StartElection(e.config.leaderTimeout/4, func(term uint64) { e.refusals.start(term, voters, oldLeader) })
}

// handleVoteResponse gets the answer to each request for a vote.
func (e *elector) handleVoteResponse(voter raft.ServerID, term uint64, granted bool) {
	if !granted && e.refusals.addRefusal(term, voter) {
		signal(e.wakeups.checkLeader)
	}
}

// hostSet is a set of host IDs.
type hostSet struct {
	mu  sync.Mutex
	ids map[string]bool
}

func (s *hostSet) set(id string, is bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids == nil {
		s.ids = map[string]bool{}
	}
	s.ids[id] = is
}

func (s *hostSet) has(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ids[id]
}
