package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// TestVoteChoice promotes and demotes hosts as the leader would, and checks which ones end up as
// voters. A host is written as ZONE:PREFERENCE, followed by * if it is a voter and ! if it is
// unresponsive.
func TestVoteChoice(t *testing.T) {
	for _, test := range []struct {
		voters      int
		hosts, want string
	}{
		{3, "a:* a: a: a:", "0 1 2"},
		{3, "a:* a:* a:* b: c:", "0 3 4"},
		{3, "a:* a:* b:* b: a:", "0 1 2"},
		{5, "a:* a:* a:* a:* a:* b: b: b:", "0 3 4 5 6"},
		{3, "a:* a:* b:* c:never d:never", "0 1 2"},
		{3, "a:never* a: b:", "1 2"},
		{3, "a:never*", "0"},
		{3, "a:never* a:never b:never", "0"},
		{1, "a:* a: b:prefer", "2"},
		{3, "a:* b:* c:* a:prefer a:prefer a:prefer", "3 4 5"},
		{3, "a:*! a:* b:* b:", "0 1 2"},
		{1, "a:* a:* b:*", "0"},
		{3, "a:prefer* a:prefer* a:prefer* b:", "0 1 2"},
	} {
		var hosts []memberInfo
		for i, text := range strings.Fields(test.hosts) {
			zone, wish, _ := strings.Cut(strings.TrimRight(text, "*!"), ":")
			hosts = append(hosts, memberInfo{
				id: raft.ServerID(fmt.Sprint(i)), zone: zone, preference: VotePreference(wish), isVoter: strings.Contains(text, "*"), isAlive: !strings.Contains(text, "!"),
				isSelf: i == 0,
			})
		}

		set := func(id raft.ServerID, votes bool) {
			i := slices.IndexFunc(hosts, func(h memberInfo) bool { return h.id == id })
			hosts[i].isVoter = votes
		}
		changes := 0
		for ; changes < 50; changes++ {
			voters := 0
			for _, h := range hosts {
				if h.isVoter {
					voters++
				}
			}
			if voters > test.voters {
				set(worstVoter(hosts).id, false)
			} else if id := findUnwillingVoter(hosts); id != "" {
				set(id, false)
			} else if next := nextVoters(hosts); len(next) > 0 && (voters < test.voters || hasBetterVoter(hosts)) {
				set(next[0].id, true)
			} else {
				break
			}
		}

		var got []string
		for _, h := range hosts {
			if h.isVoter {
				got = append(got, string(h.id))
			}
		}
		if strings.Join(got, " ") != test.want || changes == 50 {
			t.Errorf("%s: the voters are %v after %d changes, want %s", test.hosts, got, changes, test.want)
		}
	}
}

// TestGoneVotersAreDemotedIfThatHelps checks when the leader demotes voters that are down and
// cannot be replaced. It must do so only if that reduces the quorum size.
func TestGoneVotersAreDemotedIfThatHelps(t *testing.T) {
	for _, test := range []struct{ voters, gone, want int }{
		{1, 0, 1}, {2, 1, 2}, {3, 1, 3}, {4, 0, 4}, {4, 1, 3}, {5, 1, 5}, {5, 2, 3}, {6, 1, 5}, {6, 2, 5}, {7, 1, 7}, {7, 2, 5}, {7, 3, 5},
	} {
		voters := test.voters
		for gone := test.gone; isWorthShrinking(voters, gone); gone-- {
			voters--
		}
		if voters != test.want {
			t.Errorf("of %d voters with %d gone, %d remain; want %d", test.voters, test.gone, voters, test.want)
		}
	}
}

func TestChooseSpares(t *testing.T) {
	voter, spare := memberInfo{id: "voter", isVoter: true}, memberInfo{id: "spare", isAlive: true}
	late, gone := memberInfo{id: "late"}, memberInfo{id: "gone", isGone: true}
	unwilling := memberInfo{id: "unwilling", isAlive: true, preference: VoteNever}
	relayed := []memberInfo{
		{id: "laptop", isAlive: true, preference: VoteNever, isRelayed: true}, {id: "dead", isRelayed: true}, {id: "server", isAlive: true, isRelayed: true},
	}
	for want, cases := range map[string][][]memberInfo{
		"out= in=[]":              {{voter, spare}, {voter, late}, {voter, voter, voter}},
		"out= in=[server laptop]": {{voter}, {voter, gone}},
		"out= in=[server]":        {{voter, unwilling}},
		"out=gone in=[]":          {{voter, spare, gone}, {voter, gone, unwilling}},
		"out=unwilling in=[]":     {{voter, spare, unwilling}},
	} {
		for _, roots := range cases {
			surplus, next := chooseSpares(slices.Concat(roots, relayed), 2)
			var ids []raft.ServerID
			for _, h := range next {
				ids = append(ids, h.id)
			}
			if got := fmt.Sprintf("out=%s in=%s", surplus, ids); got != want {
				t.Errorf("%+v: %s, want %s", roots, got, want)
			}
		}
	}
}
