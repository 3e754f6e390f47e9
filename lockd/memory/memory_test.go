package memory

import (
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/quota"
)

func TestWhatOthersCauseGetsAPartOfEachLimit(t *testing.T) {
	l := NewLedger(quota.Limit{Total: 1500, PerUser: 800})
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
	l.Add(3, 400)
	got = append(got, fill(ofRoot), fill(&Charge{}))
	if want := []int{200, 200, 100, 200, 200, 400, 25, 75}; !slices.Equal(got, want) {
		t.Errorf("the charges have grown to %v, want %v", got, want)
	}
}
