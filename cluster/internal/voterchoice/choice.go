// Package voterchoice ranks the members of a cluster as voters and as spares. It prefers the hosts
// that ask to vote, and then spreads the votes across zones.
//
// Its functions only compute. The leader describes each member as a [Candidate], makes the one
// change that they suggest, and then asks again; see voteReviewer in package cluster.
package voterchoice

import (
	"cmp"
	"slices"

	"github.com/hashicorp/raft"
)

// Preference says whether a host should be a voter.
type Preference string

// Values of Preference. The empty string means IfNeeded.
const (
	Never    Preference = "never"     // a voter only while no other host can be one
	IfNeeded Preference = "if-needed" // a voter if the cluster has too few
	Prefer   Preference = "prefer"    // chosen ahead of hosts with IfNeeded
)

var voteRanks = map[Preference]int{Never: 0, IfNeeded: 1, "": 1, Prefer: 2}

// A Candidate holds the facts about a member that the leader uses to choose voters and spares.
type Candidate struct {
	ID         raft.ServerID
	IsVoter    bool
	IsAlive    bool
	IsGone     bool // has been gone for long enough to be replaced
	IsRelayed  bool // is outside the Raft configuration
	IsSelf     bool // is this host, the leader
	Preference Preference
	Zone       string
	zoneVoters int // number of other voters in its zone; set by countZones
}

// countZones sets each host's zoneVoters field to the number of other voters in its zone, so that
// the leader can spread the voters across zones.
func countZones(hosts []Candidate) {
	voters := make(map[string]int)
	for _, h := range hosts {
		if h.IsVoter {
			voters[h.Zone]++
		}
	}
	for i := range hosts {
		h := &hosts[i]
		h.zoneVoters = voters[h.Zone]
		if h.IsVoter {
			h.zoneVoters--
		}
	}
}

// CompareFitness orders hosts by their suitability as voters, best first: by vote preference,
// and then by how few other voters are in their zone.
func CompareFitness(a, b Candidate) int {
	return cmp.Or(cmp.Compare(voteRanks[b.Preference], voteRanks[a.Preference]), cmp.Compare(a.zoneVoters, b.zoneVoters))
}

// NextVoters returns the live nonvoters that are eligible for promotion, best first.
func NextVoters(hosts []Candidate) (list []Candidate) {
	countZones(hosts)
	for _, h := range hosts {
		if !h.IsVoter && h.IsAlive && h.Preference != Never {
			list = append(list, h)
		}
	}
	slices.SortStableFunc(list, CompareFitness)
	return list
}

// WorstVoter returns the voter to demote first: one that appears to be down, or else the last in
// the order of CompareFitness. Ties are broken so that the leader keeps its vote.
func WorstVoter(hosts []Candidate) (worst Candidate) {
	countZones(hosts)
	for _, h := range hosts {
		if h.IsVoter && (worst.ID == "" || isWorse(h, worst)) {
			worst = h
		}
	}
	return worst
}

func isWorse(a, b Candidate) bool {
	if a.IsAlive != b.IsAlive {
		return !a.IsAlive
	}
	if order := CompareFitness(a, b); order != 0 {
		return order > 0
	}
	return b.IsSelf
}

// FindUnwillingVoter returns a voter whose preference is Never, provided that another live
// voter is willing to vote. Otherwise it returns "".
func FindUnwillingVoter(hosts []Candidate) (id raft.ServerID) {
	others := false
	for _, h := range hosts {
		switch {
		case !h.IsVoter:
		case h.Preference == Never:
			id = h.ID
		default:
			others = others || h.IsAlive
		}
	}
	if !others {
		return ""
	}
	return id
}

// HasBetterVoter reports whether some nonvoter should replace a current voter. Hosts are ranked by
// their vote preference, and then by how few other voters are in their zone. The nonvoter must rank
// strictly higher, so that two hosts never keep replacing each other.
func HasBetterVoter(hosts []Candidate) bool {
	next := NextVoters(hosts)
	if len(next) == 0 {
		return false
	}
	for _, h := range hosts {
		if !h.IsVoter || !h.IsAlive {
			continue
		}
		better := next[0]
		if better.Zone == h.Zone {
			better.zoneVoters--
		}
		if CompareFitness(better, h) < 0 {
			return true
		}
	}
	return false
}

// minVoters limits the demotion of failed or stopped voters. If no host can replace them, the
// leader still keeps at least this many voters.
const minVoters = 3

// IsWorthShrinking reports whether demoting the failed or stopped voters would reduce the quorum
// size. With a smaller quorum, more of the live voters can fail before the cluster stops working.
// One demotion may not be enough: five voters and four voters both have a quorum of three.
func IsWorthShrinking(voters, gone int) bool { return max(voters-gone, minVoters)/2 < voters/2 }

// ChooseSpares decides whether to add or remove a spare. If the Raft configuration has too many
// hosts, it returns a spare to remove. If another spare is needed, it returns the candidates, best
// first. These are live hosts that currently follow a relay.
//
// Spares stand by to become voters, so a spare is replaced if it is down or is configured never to
// vote, provided that a better host is available. The replacement is added first, and a later call
// returns the old spare for removal.
func ChooseSpares(hosts []Candidate, rootCount int) (surplus raft.ServerID, next []Candidate) {
	countZones(hosts)
	var worst Candidate
	roots := 0
	isReplaceable := false
	for _, h := range hosts {
		if h.IsRelayed {
			if h.IsAlive {
				next = append(next, h)
			}
			continue
		}
		roots++
		if !h.IsVoter && (worst.ID == "" || isWorse(h, worst)) {
			worst = h
		}
		if !h.IsVoter && h.IsGone {
			isReplaceable = true
		}
	}

	if roots > rootCount {
		return worst.ID, nil
	}

	slices.SortStableFunc(next, CompareFitness)
	switch {
	case roots < rootCount, isReplaceable:
		return "", next
	case worst.IsAlive && worst.Preference == Never:
		return "", slices.DeleteFunc(next, func(h Candidate) bool { return h.Preference == Never })
	}
	return "", nil
}
