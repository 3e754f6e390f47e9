package invalidation

import (
	"testing"
	"time"
)

func TestAbsentNameIsKnownWhileTheKernelMayCacheIt(t *testing.T) {
	var a AbsentNames
	a.Add(1, "x", time.Hour, time.Minute)
	a.Add(1, "x", time.Hour, 0)
	switch {
	case !a.Has(1, "x", time.Hour+time.Minute):
		t.Error("it is forgotten too early")
	case a.Has(2, "x", time.Hour):
		t.Error("it is known in another directory")
	case a.Has(1, "x", time.Hour+time.Minute+absentMargin):
		t.Error("it is not forgotten")
	}
}
