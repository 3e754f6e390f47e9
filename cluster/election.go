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
	"github.com/lockfs/lockfs/cluster/storage"
)

// When its machine or network fails, a leader disappears without warning. Raft alone would be slow
// to replace it. Each voter starts an election when its own timeout expires, but is refused by any
// voter that has not noticed the failure yet or has a longer log. The refused candidate then waits
// for seconds before it tries again.
//
// So the voters poll each other first. A voter that has lost contact with the leader asks the
// others whether they have too, and how long their logs are. An election starts once a majority has
// lost contact. Of those voters, the one with the longest log campaigns, so all of them can vote
// for it.
//
//  1. The leader a fails.
//  2. b loses contact with a, and polls c. c has not timed out yet, and says no.
//  3. c loses contact too, and polls b. b says yes.
//  4. b has the longer log, so it polls c again. c says yes, and b campaigns.
//
// A voter that has lost only its own connection to the leader learns that the others still have
// contact, and does nothing. If just the leader's daemon has exited, the voters notice immediately,
// because their connections break and the leader's port refuses new ones.
//
// An election is lost once too many voters have refused (election_refusals.go). The next one starts
// immediately, in a new term in which every voter can vote again.
//
// The candidate stores its vote before it asks for others, and each voter stores its vote before it
// responds. On slow disks that takes seconds, and a second election would void the first. So a host
// that is storing a vote, or collecting votes, says that it is busy when it is polled, and does not
// count toward the majority. The same goes for one that is still storing the old leader's last
// entries, because it would refuse a candidate without them. If there is a majority without a busy
// host, that host still gets the time that the others' own disks would need for an election.
//
// The timeouts for other hosts and for the local raft are fractions of Config.leaderTimeout.

// stragglerTime is how long pollVoters keeps waiting for the remaining responses, once a majority
// of the voters has reported losing contact with the leader.
const stragglerTime = 30 * time.Millisecond

// minElectionBackoff is the delay before the next election after this host has lost two elections
// in a row. The delay doubles with each further loss.
const minElectionBackoff = 20 * time.Millisecond

// elector detects that the leader is gone, and starts an election if this host is the best
// candidate.
type elector struct {
	*localHost
	replica *replica
	roster  *roster

	lastLeaderStop atomic.Pointer[leaderStop]
	refusals       refusalCounter
	unresponsive   hostSet // voters that did not respond to this host's last poll
}

// leaderStop records when this host noticed that its leader's daemon had exited.
type leaderStop struct {
	leader raftadapter.Leader
	at     time.Time
}

// noteLeaderStopped records that the daemon of leader l has exited, and wakes watchLeader. Repeated
// calls for the same leader are ignored until this host hears from a leader again.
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
	// The first variable is when this host found that a majority of the voters had lost the leader.
	// The second is when this host last started an election.
	var missing, started time.Time
	var oldLeader raft.ServerID
	pause := time.Duration(0) // delay after an undecided election
	retry := time.Duration(0) // delay after an election that is known to be lost
	for {
		select {
		case <-e.stop:
			return
		case <-e.wakeups.checkLeader:
		case <-next.C:
		}

		if missed, _ := e.isLeaderMissing(); missed && e.mayCampaign() {
			// A write in progress may yet lengthen the log, or grant a vote.
			e.replica.raft.AwaitIdle()
		}
		missed, again := e.isLeaderMissing()
		if !slices.Contains(e.roster.voters(), raft.ServerID(e.id())) {
			again = 4 * e.config.leaderTimeout
		}
		next.Reset(again)
		if !missed || !e.mayCampaign() {
			missing = time.Time{}
			pause = 0
			retry = 0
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
			// Restart the wait for a better candidate. Otherwise two hosts that once campaigned
			// simultaneously would keep doing so.
			missing = time.Now()
		}

		if isStillMissing, _ := e.isLeaderMissing(); !isStillMissing || e.replica.raft.IsVoting() {
			continue
		}
		// If another voter is the better candidate, give it the time to win first.
		if left := e.electionTime() - time.Since(missing); !isCandidate && left > 0 {
			next.Reset(min(left, again))
			continue
		}

		if !e.startElection(oldLeader) {
			continue
		}
		if pause > 0 {
			retry = min(max(2*retry, minElectionBackoff), e.config.leaderTimeout)
		}
		started = time.Now()
		pause = max(2*pause, e.electionTime())
	}
}

// electionTime returns how long an election may take if all disks are as fast as this host's.
func (e *elector) electionTime() time.Duration {
	const syncs = 2 * storage.StoreSyncs // the candidate's vote, and then the voters'
	return e.config.leaderTimeout + syncs*e.replica.raft.SyncTime()
}

// mayCampaign reports whether this host may start an election. A host that cannot write or read its
// log leaves elections to the other voters for a while. Otherwise it would repeatedly win, hit the
// same failure and step down. So does a leader that has stepped aside (leadership_mtu.go).
func (e *elector) mayCampaign() bool {
	voters := e.roster.voters()
	isVoter := slices.Contains(voters, raft.ServerID(e.id()))
	if !isVoter || e.IsMoveUnconfirmed() || e.Err() != nil {
		return false
	}
	isUnfit := e.replica.raft.IsLogFailing(failedLogFactor*e.config.leaderTimeout) ||
		e.replica.raft.HasSteppedAside(asideFactor*e.electionTime())
	return len(voters) == 1 || !isUnfit
}

// asideFactor is how long a host refrains from campaigning after it has stepped aside, in multiples
// of electionTime. That lets the others miss it, and hold two elections.
const asideFactor = 3

// failedLogFactor is how long a host refrains from campaigning after a failed log append, in
// multiples of Config.leaderTimeout.
const failedLogFactor = 3

// isLeaderMissing reports whether this host has lost contact with the leader, and how soon to check
// again. Contact counts as lost after Config.leaderTimeout of silence. At startup, a quarter of
// that time is enough, because a live leader would contact this host immediately.
func (e *elector) isLeaderMissing() (missed bool, again time.Duration) {
	soon, late := e.config.leaderTimeout/2, 4*e.config.leaderTimeout
	switch state := e.replica.raft.State(); {
	case state != raft.Follower && state != raft.Candidate:
		return false, late
	case state == raft.Candidate, slices.Equal(e.roster.voters(), []raft.ServerID{raft.ServerID(e.id())}):
		return true, soon
	}

	contact := e.replica.raft.LastContact()
	if e.hasLeaderStoppedSince(contact) {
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

// hasLeaderStoppedSince reports whether this host has seen its leader's daemon exit since the given
// contact, and knows of no other leader.
func (e *elector) hasLeaderStoppedSince(contact time.Time) bool {
	stop := e.lastLeaderStop.Load()
	leader := e.replica.leader()
	if stop == nil || contact.After(stop.at) {
		return false
	}
	return leader == stop.leader || leader == raftadapter.Leader{}
}

// candidate is a voter that has lost contact with the leader, and so could campaign.
type candidate struct {
	id string
	logEnd
}

// outranks reports whether c is a better candidate than o. The more up-to-date log wins, because a
// Raft voter rejects any candidate whose log is behind its own. Host IDs break ties.
func (c candidate) outranks(o candidate) bool {
	return cmp.Or(cmp.Compare(c.term, o.term), cmp.Compare(c.index, o.index), cmp.Compare(c.id, o.id)) > 0
}

// pollVoters asks the other voters whether they too have lost contact with the leader. It reports
// whether the voters without a leader form a majority, and whether this host is the best candidate
// among them while no other election is in progress. The poll also prompts any better candidate to
// consider starting an election.
func (e *elector) pollVoters() (majority, isCandidate bool) {
	self := candidate{e.id(), e.replica.logEnd()}
	voters := e.roster.voters()
	oldLeader := e.replica.leader().ID
	answers := make(chan pollAnswer, len(voters))
	asked := 0
	missing := 1
	needed := len(voters)/2 + 1
	for _, id := range voters {
		switch {
		case string(id) == self.id:
		case id == oldLeader: // don't wait for it; the poll only records whether it is responsive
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
		case a := <-answers:
			if a.isBusy || (a.missesLeader && a.outranks(self)) {
				isCandidate = false
			}
			if !a.missesLeader {
				continue
			}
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

// pollAnswer is a voter's response to a poll. It is zero if the voter did not respond.
type pollAnswer struct {
	candidate
	missesLeader bool
	isBusy       bool
}

// pollVoter asks one voter whether it has lost contact with the leader, and tells it where this
// host's log ends.
func (e *elector) pollVoter(id string, end logEnd) pollAnswer {
	ctx, cancel := wire.WithStepTimeout(context.Background(), e.config.leaderTimeout/2)
	defer cancel()
	c, err := e.roster.connect(ctx, id)
	if err != nil {
		e.unresponsive.set(id, true)
		return pollAnswer{}
	}
	defer c.Close()
	a, err := clusterpb.NewClusterClient(c).Vacant(ctx, &clusterpb.VacantRequest{
		LastTerm: end.term, LastIndex: end.index, Address: e.roster.book.Own,
	})
	e.unresponsive.set(id, err != nil)
	if err != nil {
		return pollAnswer{}
	}
	return pollAnswer{candidate{id, logEnd{a.LastTerm, a.LastIndex}}, a.Missed, a.StoringVote}
}

// handlePoll tells another voter whether this host has also lost contact with the leader. It
// responds even if this host does not believe that it is a voter, because the caller may have a
// newer configuration.
//
// The response also says where this host's log ends, so that the voters can leave the election to
// the host with the best log. A host that is not allowed to campaign omits its log position, or the
// others could wait for it in vain.
func (e *elector) handlePoll(ctx context.Context, req *clusterpb.VacantRequest) (*clusterpb.VacantAnswer, error) {
	if err := e.checkMember(ctx); err != nil {
		return nil, err
	}

	from, _ := wire.PeerOf(ctx)
	missed, _ := e.isLeaderMissing()
	missed = missed && !e.IsMoveUnconfirmed() // a possible clone's vote must not be counted on
	// Trust the caller's address only if there is no leader. Otherwise the leader must verify a new
	// address first (see checkMove).
	if missed {
		e.roster.book.NoteAddress(from.Host, req.Address)
	}

	if e.replica.raft.IsVoting() || (missed && e.replica.raft.IsAppending()) {
		return &clusterpb.VacantAnswer{StoringVote: true}, nil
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

// startElection makes this host a candidate immediately, and waits until it has asked for votes.
// It returns false if raft is too busy.
func (e *elector) startElection(oldLeader raft.ServerID) (hasStarted bool) {
	voters := e.roster.voters()
	if len(voters) > 1 {
		e.log.Info("there is no leader: this host starts an election")
	}
	return e.replica.raft.StartElection(e.config.leaderTimeout/4, func(term uint64) { e.refusals.start(term, voters, oldLeader) })
}

// handleVoteResponse is called with the result of each vote request. It wakes watchLeader as soon
// as the election is lost.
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
