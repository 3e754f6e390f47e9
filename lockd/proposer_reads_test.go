package lockd_test

import (
	"errors"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
)

func TestLinearizableReadWaitsForTheEntryAndProposesNothing(t *testing.T) {
	bubble(t, func(r *rig) {
		slow, link := r.start(lockd.Config{Name: "slow"})
		link.SetDelay(100 * time.Millisecond)
		proposals := link.Proposals()
		ino := r.make("new")
		r.must(slow.AwaitLinearizable(nil))
		if slow.View().Node(ino) == nil || link.Proposals() != proposals {
			t.Errorf("the new file = %v after %d proposals, want it to exist after none", slow.View().Node(ino), link.Proposals()-proposals)
		}
	})
}

func TestLinearizableReadOfAHostThatHearsNothingFails(t *testing.T) {
	bubble(t, func(r *rig) {
		deaf, link := r.start(lockd.Config{Name: "deaf"})
		link.SetDeliveryPaused(true)
		r.make("new")
		if err := deaf.AwaitLinearizable(nil); !errors.Is(err, lockd.ErrNoQuorum) {
			t.Errorf("AwaitLinearizable = %v, want ErrNoQuorum", err)
		}
		link.SetDeliveryPaused(false)
	})
}
