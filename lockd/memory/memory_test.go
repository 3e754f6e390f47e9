package memory

import (
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/quota"
)

func TestChargesCausedByOtherUsersHaveTighterLimits(t *testing.T) {
	l := NewLedger(quota.Limit{Total: 2400, PerUser: 600})
	fill := func(c *Charge) int {
		for bytes := 0; ; bytes++ {
			if l.TrySet(c, bytes+1) != nil {
				return bytes
			}
		}
	}
	ofRoot, last := &Charge{Kind: Notices}, &Charge{UID: 2, Kind: Notices}
	got := []int{fill(ofRoot), fill(&Charge{UID: 1, Kind: Notices}), fill(last)}
	l.Set(ofRoot, 0)
	got = append(got, fill(last), fill(&Charge{UID: 1, Kind: RemovedValues}), fill(&Charge{UID: 1}))
	l.Add(3, 1500)
	got = append(got, fill(ofRoot), fill(&Charge{}))
	if want := []int{600, 150, 50, 150, 150, 300, 30, 120}; !slices.Equal(got, want) {
		t.Errorf("the charges have grown to %v, want %v", got, want)
	}
}
