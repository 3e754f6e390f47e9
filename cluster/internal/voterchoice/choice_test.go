package voterchoice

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
		var hosts []Candidate
		for i, text := range strings.Fields(test.hosts) {
			zone, wish, _ := strings.Cut(strings.TrimRight(text, "*!"), ":")
			hosts = append(hosts, Candidate{
				ID: raft.ServerID(fmt.Sprint(i)), Zone: zone, Preference: Preference(wish), IsVoter: strings.Contains(text, "*"), IsAlive: !strings.Contains(text, "!"),
				IsSelf: i == 0,
			})
		}

		set := func(id raft.ServerID, votes bool) {
			i := slices.IndexFunc(hosts, func(h Candidate) bool { return h.ID == id })
			hosts[i].IsVoter = votes
		}
		changes := 0
		for ; changes < 50; changes++ {
			voters := 0
			for _, h := range hosts {
				if h.IsVoter {
					voters++
				}
			}
			if voters > test.voters {
				set(WorstVoter(hosts).ID, false)
			} else if id := FindUnwillingVoter(hosts); id != "" {
				set(id, false)
			} else if next := NextVoters(hosts); len(next) > 0 && (voters < test.voters || HasBetterVoter(hosts)) {
				set(next[0].ID, true)
			} else {
				break
			}
		}

		var got []string
		for _, h := range hosts {
			if h.IsVoter {
				got = append(got, string(h.ID))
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
		for gone := test.gone; IsWorthShrinking(voters, gone); gone-- {
			voters--
		}
		if voters != test.want {
			t.Errorf("of %d voters with %d gone, %d remain; want %d", test.voters, test.gone, voters, test.want)
		}
	}
}

func TestChooseSpares(t *testing.T) {
	voter, spare := Candidate{ID: "voter", IsVoter: true}, Candidate{ID: "spare", IsAlive: true}
	late, gone := Candidate{ID: "late"}, Candidate{ID: "gone", IsGone: true}
	unwilling := Candidate{ID: "unwilling", IsAlive: true, Preference: Never}
	relayed := []Candidate{
		{ID: "laptop", IsAlive: true, Preference: Never, IsRelayed: true}, {ID: "dead", IsRelayed: true}, {ID: "server", IsAlive: true, IsRelayed: true},
	}
	for want, cases := range map[string][][]Candidate{
		"out= in=[]":              {{voter, spare}, {voter, late}, {voter, voter, voter}},
		"out= in=[server laptop]": {{voter}, {voter, gone}},
		"out= in=[server]":        {{voter, unwilling}},
		"out=gone in=[]":          {{voter, spare, gone}, {voter, gone, unwilling}},
		"out=unwilling in=[]":     {{voter, spare, unwilling}},
	} {
		for _, roots := range cases {
			surplus, next := ChooseSpares(slices.Concat(roots, relayed), 2)
			var ids []raft.ServerID
			for _, h := range next {
				ids = append(ids, h.ID)
			}
			if got := fmt.Sprintf("out=%s in=%s", surplus, ids); got != want {
				t.Errorf("%+v: %s, want %s", roots, got, want)
			}
		}
	}
}
