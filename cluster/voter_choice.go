package cluster

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"
)

// VotePreference says whether a host should have a vote.
type VotePreference string

// The wishes of a host. An empty one is VoteIfNeeded.
const (
	VoteNever    VotePreference = "never"     // only while no other host can
	VoteIfNeeded VotePreference = "if-needed" // if there are too few others
	VotePrefer   VotePreference = "prefer"    // rather than those with VoteIfNeeded
)

var voteRanks = map[VotePreference]int{VoteNever: 0, VoteIfNeeded: 1, "": 1, VotePrefer: 2}

// memberInfo are the facts about one member by which the leader chooses voters and spares.
type memberInfo struct {
	id         raft.ServerID
	isVoter    bool
	isAlive    bool
	isGone     bool // for goneAfter
	isRelayed  bool // it is outside raft's configuration
	isSelf     bool // it is the leader, which decides
	preference VotePreference
	zone       string
	zoneVoters int // voters in its zone, without itself; set by countZones
}

// countZones sets zoneVoters, so that votes can be spread over the zones.
func countZones(hosts []memberInfo) {
	voters := make(map[string]int)
	for _, h := range hosts {
		if h.isVoter {
			voters[h.zone]++
		}
	}
	for i := range hosts {
		h := &hosts[i]
		h.zoneVoters = voters[h.zone]
		if h.isVoter {
			h.zoneVoters--
		}
	}
}

// compareVoterFitness orders hosts by how well they suit as voters, the best one first: by their wish, and
// then by the number of other voters in their zone.
func compareVoterFitness(a, b memberInfo) int {
	return cmp.Or(cmp.Compare(voteRanks[b.preference], voteRanks[a.preference]), cmp.Compare(a.zoneVoters, b.zoneVoters))
}

// nextVoters returns the hosts that may get a vote, the best one first.
func nextVoters(hosts []memberInfo) (list []memberInfo) {
	countZones(hosts)
	for _, h := range hosts {
		if !h.isVoter && h.isAlive && h.preference != VoteNever {
			list = append(list, h)
		}
	}
	slices.SortStableFunc(list, compareVoterFitness)
	return list
}

// worstVoter returns the voter that should lose its vote first. That is a voter that does not seem
// to be alive, or else the last one in the order of compareVotes. Among equal voters it is not the
// leader.
func worstVoter(hosts []memberInfo) (worst memberInfo) {
	countZones(hosts)
	for _, h := range hosts {
		if h.isVoter && (worst.id == "" || isWorse(h, worst)) {
			worst = h
		}
	}
	return worst
}

func isWorse(a, b memberInfo) bool {
	if a.isAlive != b.isAlive {
		return !a.isAlive
	}
	order := compareVoterFitness(a, b)
	return order > 0 || order == 0 && b.isSelf
}

// findUnwillingVoter returns a voter that should have no vote, if another one lives that may have one.
func findUnwillingVoter(hosts []memberInfo) (id raft.ServerID) {
	others := false
	for _, h := range hosts {
		switch {
		case !h.isVoter:
		case h.preference == VoteNever:
			id = h.id
		default:
			others = others || h.isAlive
		}
	}
	if !others {
		return ""
	}
	return id
}

// hasBetterVoter reports whether the first host of nextVoters should take over the vote of a
// present voter. The new voter must be strictly better, so two hosts never replace each other again
// and again.
func hasBetterVoter(hosts []memberInfo) bool {
	next := nextVoters(hosts)
	if len(next) == 0 {
		return false
	}
	for _, h := range hosts {
		if !h.isVoter || !h.isAlive {
			continue
		}
		better := next[0]
		if better.zone == h.zone {
			better.zoneVoters--
		}
		if compareVoterFitness(better, h) < 0 {
			return true
		}
	}
	return false
}

// minVoters is the number of voters below which absence alone takes no vote.
const minVoters = 3

// isWorthShrinking reports whether the majority becomes smaller when the voters that are gone lose
// their votes, so that the cluster tolerates more failures. That may take two changes: five voters
// and four both need three.
func isWorthShrinking(voters, gone int) bool { return max(voters-gone, minVoters)/2 < voters/2 }
