package await

import (
	"sync"
	"testing"

	"github.com/lockfs/lockfs/lockd"
)

func TestTurnstileAdmitsOneAtATime(t *testing.T) {
	const callers, turns = 8, 5000
	var turn Turnstile
	var all sync.WaitGroup
	count := 0
	for range callers {
		all.Go(func() {
			for range turns {
				if errno := turn.Enter(new(lockd.Call), false); errno != 0 {
					t.Errorf("Enter = %v, want success", errno)
					return
				}
				count++
				turn.Leave()
			}
		})
	}
	if all.Wait(); count != callers*turns {
		t.Errorf("%d turns, want %d", count, callers*turns)
	}
}
