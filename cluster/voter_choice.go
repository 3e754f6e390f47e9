package cluster

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"
)

// VotePreference says whether a host should be a voter.
type VotePreference string

// Values of VotePreference. The empty string means VoteIfNeeded.
const (
	VoteNever    VotePreference = "never"     // a voter only while no other host can be one
	VoteIfNeeded VotePreference = "if-needed" // a voter if the cluster has too few
	VotePrefer   VotePreference = "prefer"    // chosen ahead of hosts with VoteIfNeeded
)

var voteRanks = map[VotePreference]int{VoteNever: 0, VoteIfNeeded: 1, "": 1, VotePrefer: 2}

// memberInfo holds the facts about a member that the leader uses to choose voters and spares.
type memberInfo struct {
	id         raft.ServerID
	isVoter    bool
	isAlive    bool
	isGone     bool // has been gone for at least Config.goneAfter
	isRelayed  bool // is outside the Raft configuration
	isSelf     bool // is this host, the leader
	preference VotePreference
	zone       string
	zoneVoters int // number of other voters in its zone; set by countZones
}

// countZones sets each host's zoneVoters field to the number of other voters in its zone, so that
// the leader can spread the voters across zones.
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

// compareVoterFitness orders hosts by their suitability as voters, best first: by vote preference,
// and then by how few other voters are in their zone.
func compareVoterFitness(a, b memberInfo) int {
	return cmp.Or(cmp.Compare(voteRanks[b.preference], voteRanks[a.preference]), cmp.Compare(a.zoneVoters, b.zoneVoters))
}

// nextVoters returns the live nonvoters that are eligible for promotion, best first.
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

// worstVoter returns the voter to demote first: one that appears to be down, or else the last in
// the order of compareVoterFitness. Ties are broken so that the leader keeps its vote.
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
	if order := compareVoterFitness(a, b); order != 0 {
		return order > 0
	}
	return b.isSelf
}

// findUnwillingVoter returns a voter whose preference is VoteNever, provided that another live
// voter is willing to vote. Otherwise it returns "".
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

// hasBetterVoter reports whether some nonvoter should replace a current voter. Hosts are ranked by
// their vote preference, and then by how few other voters are in their zone. The nonvoter must rank
// strictly higher, so that two hosts never keep replacing each other.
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

// minVoters limits the demotion of failed or stopped voters. If no host can replace them, the
// leader still keeps at least this many voters.
const minVoters = 3

// isWorthShrinking reports whether demoting the failed or stopped voters would reduce the quorum
// size. With a smaller quorum, more of the live voters can fail before the cluster stops working.
// One demotion may not be enough: five voters and four voters both have a quorum of three.
func isWorthShrinking(voters, gone int) bool { return max(voters-gone, minVoters)/2 < voters/2 }

// chooseSpares decides whether to add or remove a spare. If the Raft configuration has too many
// hosts, it returns a spare to remove. If another spare is needed, it returns the candidates, best
// first. These are live hosts that currently follow a relay.
//
// Spares stand by to become voters, so a spare is replaced if it is down or is configured never to
// vote, provided that a better host is available. The replacement is added first, and a later call
// returns the old spare for removal.
func chooseSpares(hosts []memberInfo, rootCount int) (surplus raft.ServerID, next []memberInfo) {
	countZones(hosts)
	var worst memberInfo
	roots := 0
	isReplaceable := false
	for _, h := range hosts {
		if h.isRelayed {
			if h.isAlive {
				next = append(next, h)
			}
			continue
		}
		roots++
		if !h.isVoter && (worst.id == "" || isWorse(h, worst)) {
			worst = h
		}
		if !h.isVoter && h.isGone {
			isReplaceable = true
		}
	}

	if roots > rootCount {
		return worst.id, nil
	}

	slices.SortStableFunc(next, compareVoterFitness)
	switch {
	case roots < rootCount, isReplaceable:
		return "", next
	case worst.isAlive && worst.preference == VoteNever:
		return "", slices.DeleteFunc(next, func(h memberInfo) bool { return h.preference == VoteNever })
	}
	return "", nil
}
