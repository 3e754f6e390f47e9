package pace

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

func receive(free <-chan struct{}) bool {
	<-free
	return true
}

func giveUp(<-chan struct{}) bool { return false }

func TestOnlySustainedWorkIsSlowedDown(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		parts      int
		each, want time.Duration
		isPaced    bool
	}{
		{10, ms, 10 * ms, true},
		{1000, ms, 5000*ms - credit, true},
		{1000, ms, 1000 * ms, false},
		{1, time.Hour, time.Hour + maxPause, true},
	} {
		faketime.Test(t, func(t *testing.T) {
			var turns Turns
			began := time.Now()
			for range c.parts {
				turn := turns.Enter(1, receive)
				faketime.Sleep(c.each)
				turn.Leave(c.isPaced)
			}
			if turns.Enter(1, receive); time.Since(began) != c.want {
				t.Errorf("%+v: took %v, want %v", c, time.Since(began), c.want)
			}
		})
	}
}

func TestEachUserHasItsOwnTurn(t *testing.T) {
	var turns Turns
	first := turns.Enter(1, giveUp)
	if turns.Enter(1, giveUp) != nil || turns.Enter(2, giveUp) == nil {
		t.Error("a user has two turns, or waits for that of another one")
	}
	if first.Leave(false); turns.Enter(1, giveUp) == nil {
		t.Error("a request that gave up keeps the turn")
	}
}
