package lockd_test

import (
	"errors"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
)

func TestLinearizableReadWaitsForTheEntryAndProposesNothing(t *testing.T) {
	bubble(t, func(r *rig) {
		slow, member := r.start(lockd.Config{Name: "slow"})
		member.SetDelay(100 * time.Millisecond)
		proposals := member.Proposals()
		ino := r.make("new")
		r.must(slow.AwaitLinearizable(nil))
		if slow.View().Node(ino) == nil || member.Proposals() != proposals {
			t.Errorf("the new file = %v after %d proposals, want it to exist after none", slow.View().Node(ino), member.Proposals()-proposals)
		}
	})
}

func TestLinearizableReadOfAHostThatHearsNothingFails(t *testing.T) {
	bubble(t, func(r *rig) {
		deaf, member := r.start(lockd.Config{Name: "deaf"})
		member.SetDeliveryPaused(true)
		r.make("new")
		if err := deaf.AwaitLinearizable(nil); !errors.Is(err, lockd.ErrNoQuorum) {
			t.Errorf("AwaitLinearizable = %v, want ErrNoQuorum", err)
		}
		member.SetDeliveryPaused(false)
	})
}
