package cluster

import (
	"testing"

	"github.com/hashicorp/raft"
)

// TestElectionTally: an election is lost with the refusal after which too few votes are left,
// whatever the old leader and earlier elections say.
func TestElectionTally(t *testing.T) {
	voters := []raft.ServerID{"self", "b", "c", "d", "e"}
	for _, c := range []struct {
		voters int
		gone   raft.ServerID
		loses  int // the refusal that does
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
				t.Errorf("%+v: what %s says as refusal %d", c, id, refusals)
			}
		}
	}
}
