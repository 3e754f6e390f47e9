package raftadapter

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// votersAndSpare returns a configuration with the voters "0", "1" and so on, and the spare "spare".
func votersAndSpare(voters int) func() []raft.Server {
	servers := []raft.Server{{ID: "spare", Suffrage: raft.Nonvoter}}
	for i := range voters {
		servers = append(servers, raft.Server{ID: raft.ServerID(fmt.Sprint(i)), Suffrage: raft.Voter})
	}
	return func() []raft.Server { return servers }
}

func TestEntriesAreHeldOnlyWhereItPays(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name       string
		sync       time.Duration
		roundTrips []time.Duration // to the other voters
		isHeld     bool
	}{
		{"loopback", ms / 3, []time.Duration{ms / 10, ms / 10}, false},
		{"a sync as long as a round trip", 5 * ms, []time.Duration{5 * ms, 5 * ms}, false},
		{"slow network", 5 * ms, []time.Duration{40 * ms, 40 * ms}, false},
		{"slow disk", 5 * ms, []time.Duration{ms, ms}, true},
		{"very slow disk and slow network", 1500 * ms, []time.Duration{40 * ms, 40 * ms}, true},
		{"distant minority", 5 * ms, []time.Duration{ms, 40 * ms}, true},
		{"distant majority", 5 * ms, []time.Duration{ms, 40 * ms, 40 * ms, 40 * ms}, false},
		{"single voter", 5 * ms, nil, true},
		{"single voter with a fast disk", ms, nil, false},
	} {
		faketime.Test(t, func(t *testing.T) {
			var p batchPolicy
			p.noteSync(c.sync)
			p.noteRoundTrip("spare", 0)
			for i, took := range c.roundTrips {
				p.noteRoundTrip(raft.ServerID(fmt.Sprint(i+1)), took)
			}
			if limit := p.holdLimit("0", votersAndSpare(len(c.roundTrips)+1)); (limit > 0) != c.isHeld {
				t.Errorf("%s: hold limit = %v, want a hold: %v", c.name, limit, c.isHeld)
			}
		})
	}
}

func TestBatchPolicyFollowsChanges(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		var p batchPolicy
		measure := func(period, sync, roundTrip time.Duration) {
			for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(100 * ms) {
				p.noteSync(sync)
				p.noteRoundTrip("1", roundTrip)
			}
		}
		expect := func(when string, want time.Duration) {
			t.Helper()
			if got := p.holdLimit("0", votersAndSpare(3)); got != want {
				t.Errorf("hold limit %s = %v, want %v", when, got, want)
			}
		}

		expect("without measurements", 0)
		measure(time.Minute, ms, ms)
		measure(100*ms, time.Second, ms)
		expect("after one slow sync", 0)
		measure(2*syncPeriod, 5*ms, ms)
		expect("on a slow disk", holdSyncs*5*ms)
		measure(100*ms, 5*ms, time.Second)
		expect("after one late response", holdSyncs*5*ms)
		measure(2*roundTripPeriod, 5*ms, 40*ms)
		expect("on a slow network", 0)
		measure(100*ms, 5*ms, ms)
		expect("once the network is fast again", holdSyncs*5*ms)
		faketime.Sleep(2 * roundTripPeriod)
		expect("after the follower has gone silent", 0)
	})
}
