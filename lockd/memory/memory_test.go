package memory

import (
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/quota"
)

func TestNoticesGetAPartOfEachLimit(t *testing.T) {
	l := NewLedger(quota.Limit{Total: 1000, PerUser: 800})
	fill := func(c *Charge) int {
		for bytes := 0; ; bytes++ {
			if l.TrySet(c, bytes+1) != nil {
				return bytes
			}
		}
	}
	ofRoot, last := &Charge{IsForNotices: true}, &Charge{UID: 2, IsForNotices: true}
	got := []int{fill(ofRoot), fill(&Charge{UID: 1, IsForNotices: true}), fill(last)}
	l.Set(ofRoot, 0)
	got = append(got, fill(last), fill(&Charge{UID: 1}))
	if want := []int{200, 200, 100, 200, 550}; !slices.Equal(got, want) {
		t.Errorf("the charges have grown to %v, want %v", got, want)
	}
}
