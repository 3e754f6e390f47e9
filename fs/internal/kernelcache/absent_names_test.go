package kernelcache

import (
	"testing"
	"time"
)

func TestAbsentNameIsKnownWhileTheKernelMayCacheIt(t *testing.T) {
	var a absentNames
	a.Add(1, "x", time.Hour, time.Minute)
	a.Add(1, "x", time.Hour, 0)
	switch {
	case !a.Has(1, "x", time.Hour+time.Minute):
		t.Error("Has = false before the negative entry has expired")
	case a.Has(2, "x", time.Hour):
		t.Error("Has = true for the same name in another directory")
	case a.Has(1, "x", time.Hour+time.Minute+absentMargin):
		t.Error("Has = true after the negative entry has expired")
	}
}
