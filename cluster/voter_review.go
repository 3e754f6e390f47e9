package cluster

import (
	"context"
	"maps"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/voterchoice"
)

// This file decides which hosts are voters. How a host casts its vote is in raftadapter/vote.go,
// and how it stores the vote is in storage/vote_store.go.

// reviewPeriod is how often the leader reconsiders which hosts should be voters while a change to
// the voters is pending. The leader also reconsiders whenever a host's status changes.
const reviewPeriod = time.Second

// goneAfter is how long a voter must be gone before the leader may demote it. A voter is gone if it
// has no session and gossip cannot reach it.
const goneAfter = 60 * time.Second

// A voteReviewer runs on the leader and decides which hosts are voters. A host starts with a fresh
// voteReviewer each time it becomes the leader. The rules are:
//
//   - If there are fewer voters than Config.Voters, a live host that has caught up is promoted,
//     after its log has moved to disk (log_to_disk.go).
//   - A voter is gone if it has no session and gossip cannot reach it. After goneAfter, a live host
//     that has caught up replaces it. The old voter remains a member.
//   - If no replacement is available, a voter that is gone is still demoted, provided that this
//     reduces the quorum size (voterchoice.IsWorthShrinking).
//   - Hosts with VotePrefer rank highest, then those in zones with few voters. A voter is replaced
//     by a nonvoter that outranks it.
//   - A host with VoteNever is a voter only while no other host can be one.
//   - If there are too many voters, because the setting was lowered or a replaced voter returned,
//     one is demoted, preferably an absent one.
//   - A host that has been missing from the state's host list for goneAfter is removed from the
//     Raft configuration too. This completes a removal that an earlier leader left unfinished.
//   - If the voters need no change, the spares are reviewed (spares.go).
type voteReviewer struct {
	membership    *membership
	leadership    *leadership
	goneSince     conditionTimes // voters and spares that are gone
	unlistedSince conditionTimes // configured hosts that are not on the host list
	failingSince  time.Time      // when changes started failing; zero if they succeed
}

// conditionTimes records when each host started to satisfy some condition. It contains only the
// hosts that currently satisfy it.
type conditionTimes map[raft.ServerID]time.Time

// hasLasted records whether a host currently satisfies the condition, and reports whether it has
// done so continuously for the given period.
func (s conditionTimes) hasLasted(id raft.ServerID, met bool, period time.Duration) bool {
	if !met {
		delete(s, id)
		return false
	}
	if _, known := s[id]; !known {
		s[id] = time.Now()
	}
	return time.Since(s[id]) >= period
}

// review makes the next change to the voters or spares, if one is needed. It reports whether it
// should be called again soon, even if no host's status changes.
func (v *voteReviewer) review() (again bool) {
	m := v.membership
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()

	servers := m.roster.book.Configured()
	for _, s := range servers {
		_, listed := m.replica.view().Host(string(s.ID))
		// The host that creates a cluster is in the configuration before it is on the host list.
		listed = listed || string(s.ID) == m.id()
		if v.unlistedSince.hasLasted(s.ID, !listed, m.config.goneAfter) || m.isRemoved(string(s.ID)) {
			v.report("cannot remove a former member from the Raft configuration", m.removeFromRaft(ctx, s.ID))
			return true
		}
	}

	census := m.roster.takeCensus()
	hosts := census.listMembers(servers)
	voters, gone := 0, []raft.ServerID(nil)
	for i := range servers {
		h := &hosts[i]
		isReplaceable := h.IsVoter || len(hosts) > len(servers)
		h.IsGone = v.goneSince.hasLasted(h.ID, isReplaceable && census.isGone(string(h.ID)), m.config.goneAfter)
		if h.IsVoter {
			voters++
		}
		if h.IsVoter && h.IsGone {
			gone = append(gone, h.ID)
		}
	}

	for _, s := range []conditionTimes{v.goneSince, v.unlistedSince} {
		maps.DeleteFunc(s, func(id raft.ServerID, _ time.Time) bool { _, is := m.roster.configuredServer(id); return !is })
	}
	again = len(v.goneSince)+len(v.unlistedSince) > 0

	if !m.isLeaving.Load() { // a leaving leader may have promoted an extra voter on purpose
		if voters > m.config.Voters {
			surplus := voterchoice.WorstVoter(hosts).ID
			if len(gone) > 0 {
				surplus = gone[0]
			}
			v.report("there are more voters than --voters asks for", m.demote(ctx, surplus))
			return true
		}
		if id := voterchoice.FindUnwillingVoter(hosts); id != "" {
			v.report("cannot demote a host that should not vote", m.demote(ctx, id))
			return true
		}
	}

	if voters >= m.config.Voters && len(gone) == 0 && !voterchoice.HasBetterVoter(hosts) {
		return v.reviewSpares(ctx, hosts) || again
	}

	// Promote before demoting, so that a replacement never reduces the number of live voters.
	for _, next := range voterchoice.NextVoters(hosts) {
		if err := m.promote(ctx, next.ID); err != nil {
			v.report("cannot promote a host to voter yet", err)
			again = true
			continue
		}
		v.report("", nil)
		if len(gone) > 0 {
			v.report("cannot demote a voter that is gone", m.demote(ctx, gone[0]))
		}
		signal(m.wakeups.reviewMembers) // there may be more to do
		return true
	}

	if !m.isLeaving.Load() && voterchoice.IsWorthShrinking(voters, len(gone)) {
		v.report("cannot demote a voter that is gone", m.demote(ctx, gone[0]))
		return true
	}
	return v.reviewSpares(ctx, hosts) || again
}

// listMembers describes all members: first the given servers of the Raft configuration, in order,
// and then the hosts that follow relays.
func (c *census) listMembers(servers []raft.Server) (list []voterchoice.Candidate) {
	configured := map[string]bool{}
	for _, s := range servers {
		configured[string(s.ID)] = true
		list = append(list, voterchoice.Candidate{ID: s.ID, IsVoter: s.Suffrage == raft.Voter})
	}
	for h := range c.view.Hosts() {
		if !configured[h.ID] && c.view.HasRelays() {
			list = append(list, voterchoice.Candidate{ID: raft.ServerID(h.ID), IsRelayed: true})
		}
	}

	for i := range list {
		h, id := &list[i], string(list[i].ID)
		h.IsAlive, h.IsSelf = c.hostState(id) == StateAlive, id == c.roster.id()
		h.Preference, h.Zone = c.votePreferenceOf(id)
	}
	return list
}

// report records the result of a change to the voters or spares. Brief failures are normal while a
// host catches up, so report logs nothing until the failures have lasted for warnAfter.
func (v *voteReviewer) report(msg string, err error) {
	switch {
	case err == nil:
		v.failingSince = time.Time{}
	case v.failingSince.IsZero():
		v.failingSince = time.Now()
	case time.Since(v.failingSince) > warnAfter:
		v.membership.rateLog.Warn(msg, msg, "err", err)
	}
}

const warnAfter = 10 * time.Second
