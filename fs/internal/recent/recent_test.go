package recent

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestEachResultIsKeptForTenTimesItsCost(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var results Results[string, int]
		results.Keep("cheap", new(1), time.Now().Add(-time.Second))
		results.Keep("replaced", new(2), time.Now().Add(-time.Second))
		results.Keep("replaced", new(3), time.Now().Add(-2*time.Second))
		faketime.Sleep(9 * time.Second)
		if got := results.Get("cheap"); got == nil || *got != 1 {
			t.Errorf("after 9 s the result of 1 s is %v, want 1", got)
		}
		faketime.Sleep(2 * time.Second)
		if got := results.Get("cheap"); got != nil {
			t.Errorf("after 11 s the result of 1 s is still %d", *got)
		}
		if got := results.Get("replaced"); got == nil || *got != 3 {
			t.Errorf("after 11 s the result of 2 s is %v, want 3", got)
		}
	})
}
