package cluster

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestRefusalsLoseAnElection checks that an election counts as lost exactly when so many voters
// have refused their votes that a majority is impossible. Refusals from the old leader and from
// earlier terms must not count.
func TestRefusalsLoseAnElection(t *testing.T) {
	voters := []raft.ServerID{"self", "b", "c", "d", "e"}
	for _, c := range []struct {
		voters int
		gone   raft.ServerID
		loses  int // the number of refusals that loses the election
	}{{2, "", 1}, {3, "b", 1}, {3, "", 2}, {4, "b", 1}, {5, "b", 2}, {5, "", 3}} {
		var votes refusalCounter
		votes.start(7, voters[:c.voters], c.gone)
		refusals := 0
		for _, id := range voters[1:c.voters] {
			if votes.addRefusal(6, id) || votes.isLost() != (refusals >= c.loses) {
				t.Errorf("%+v: lost %v after %d refusals", c, votes.isLost(), refusals)
			}
			if id != c.gone {
				refusals++
			}
			if votes.addRefusal(7, id) != (id != c.gone && refusals == c.loses) {
				t.Errorf("%+v: addRefusal gave the wrong result for voter %s, at refusal %d", c, id, refusals)
			}
		}
	}
}
