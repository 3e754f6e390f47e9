package cluster

import (
	"context"
	"maps"
	"time"

	"github.com/hashicorp/raft"
)

// This file decides which hosts may vote. How a host casts its vote is in package raftadapter
// (vote.go), and how it stores it in package storage (vote_store.go).

// reviewPeriod is how often the leader reviews the voters while something remains to be done. It
// also does so whenever there is news about a host.
const reviewPeriod = time.Second

// goneAfter is how long a voter is gone before it may lose its vote.
const goneAfter = 60 * time.Second

// voteReviewer decides on the leader which hosts have a vote, during one leadership. Its rules:
//
//   - If there are fewer voters than Config.Voters, a live host that has caught up gets a vote. Its
//     log moves to disk before (log_to_disk.go).
//   - If a voter is gone (gossip does not find it and it has no session) for goneAfter, such a host
//     takes over its vote. The voter stays a member, and follows the log again when it comes back.
//   - If no host can take over, a voter that is gone loses its vote all the same, provided that the
//     cluster then tolerates more failures (isWorthShrinking).
//   - Hosts with the wish VotePrefer come first, then those in zones with few voters. If a host
//     should rather have a vote than a voter has, it takes its vote over.
//   - A host with the wish VoteNever has a vote only while no other can have it.
//   - If there are too many voters (the setting was lowered, or a replaced one came back), one
//     loses its vote, an absent one first.
//   - If a host is in raft's configuration but was not on the list for goneAfter, it was removed:
//     the leader that removed it did not finish, and this host does not know of the removal because
//     it began with a later snapshot. It is taken out of the configuration.
//   - If no vote changes, the spares are reviewed (spares.go).
type voteReviewer struct {
	membership    *membership
	leadership    *leadership
	goneSince     conditionTimes // voters and spares that are gone
	unlistedSince conditionTimes // hosts that are not on the list
	failingSince  time.Time      // since when changes fail; zero: they do not
}

// conditionTimes records since when each host has met some condition. It has only the hosts that
// meet the condition at present.
type conditionTimes map[raft.ServerID]time.Time

// hasLasted notes whether a host meets the condition, and reports whether it has met it for the given
// time.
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

// review makes the next change, if one is due. It reports whether to review again soon, even
// without news.
func (v *voteReviewer) review() (again bool) {
	m := v.membership
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	servers := m.roster.book.Configured()
	for _, s := range servers {
		_, listed := m.replica.view().Host(string(s.ID))
		// the host that creates a cluster is its first member, and on the list after that
		listed = listed || string(s.ID) == m.id()
		if v.unlistedSince.hasLasted(s.ID, !listed, m.config.goneAfter) || m.isRemoved(string(s.ID)) {
			v.report("cannot take a removed host out of the configuration", m.removeFromRaft(ctx, s.ID))
			return true
		}
	}
	census := m.roster.takeCensus()
	hosts := census.listMembers(servers)
	voters, gone := 0, []raft.ServerID(nil)
	for i := range servers {
		h := &hosts[i]
		isReplaceable := h.isVoter || len(hosts) > len(servers)
		h.isGone = v.goneSince.hasLasted(h.id, isReplaceable && census.isGone(string(h.id)), m.config.goneAfter)
		if h.isVoter {
			voters++
		}
		if h.isVoter && h.isGone {
			gone = append(gone, h.id)
		}
	}
	for _, s := range []conditionTimes{v.goneSince, v.unlistedSince} {
		maps.DeleteFunc(s, func(id raft.ServerID, _ time.Time) bool { _, is := m.roster.configuredServer(id); return !is })
	}
	again = len(v.goneSince)+len(v.unlistedSince) > 0
	if !m.isLeaving.Load() { // a host that leaves may have given another one a vote
		if voters > m.config.Voters {
			surplus := worstVoter(hosts).id
			if len(gone) > 0 {
				surplus = gone[0]
			}
			v.report("there are more voters than --voters asks for", m.demote(ctx, surplus))
			return true
		}
		if id := findUnwillingVoter(hosts); id != "" {
			v.report("cannot take the vote of a host that should have none", m.demote(ctx, id))
			return true
		}
	}
	if voters >= m.config.Voters && len(gone) == 0 && !hasBetterVoter(hosts) {
		return v.reviewSpares(ctx, hosts) || again
	}
	for _, next := range nextVoters(hosts) {
		if err := m.promote(ctx, next.id); err != nil {
			v.report("cannot give a host a vote yet", err)
			again = true
			continue
		}
		v.report("", nil)
		if len(gone) > 0 {
			v.report("cannot take the vote of a voter that is gone", m.demote(ctx, gone[0]))
		}
		signal(m.wakeups.reviewMembers) // there may be more to do
		return true
	}
	if !m.isLeaving.Load() && isWorthShrinking(voters, len(gone)) {
		v.report("cannot take the vote of a voter that is gone", m.demote(ctx, gone[0]))
		return true
	}
	return v.reviewSpares(ctx, hosts) || again
}

// listMembers returns the facts about all members: first about the servers of raft's
// configuration, then about the relayed hosts.
func (c *census) listMembers(servers []raft.Server) (list []memberInfo) {
	configured := map[string]bool{}
	for _, s := range servers {
		configured[string(s.ID)] = true
		list = append(list, memberInfo{id: s.ID, isVoter: s.Suffrage == raft.Voter})
	}
	for h := range c.view.Hosts() {
		if !configured[h.ID] && c.view.HasRelays() {
			list = append(list, memberInfo{id: raft.ServerID(h.ID), isRelayed: true})
		}
	}
	for i := range list {
		h, id := &list[i], string(list[i].id)
		h.isAlive, h.isSelf = c.hostState(id) == StateAlive, id == c.roster.id()
		h.preference, h.zone = c.votePreferenceOf(id)
	}
	return list
}

// report logs an error only once changes have failed for reportAfter. It is ordinary that a host
// has yet to catch up.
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
