package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"
	"time"
)

// TestGCPercentFollowsHeapSize checks that a small heap may double, and a large one may grow
// by a fraction of its size.
func TestGCPercentFollowsHeapSize(t *testing.T) {
	for live, want := range map[uint64]int{0: 100, 32 << 20: 100, 48 << 20: 50, 512 << 20: 50, 1 << 30: 25, 4 << 30: 15} {
		if got := gcPercent(live, 0); got != want {
			t.Errorf("%d bytes: %d%%, want %d%%", live, got, want)
		}
	}
	for live, want := range map[uint64]int{1 << 30: 50, 3 << 30: 25, 8 << 30: 15} {
		if got := gcPercent(live, live); got != want {
			t.Errorf("%d bytes with pointers: %d%%, want %d%%", live, got, want)
		}
	}
	os.Unsetenv("GOGC")
	before := debug.SetGCPercent(defaultGCPercent)
	defer debug.SetGCPercent(before)
	LimitGrowth()
	set := func() int {
		percent := []metrics.Sample{{Name: "/gc/gogc:percent"}}
		metrics.Read(percent)
		return int(percent[0].Value.Uint64())
	}
	large := [][]byte{make([]byte, 100<<20)}
	for end := time.Now().Add(time.Minute); set() != minGCPercent; time.Sleep(time.Millisecond) {
		runtime.GC()
		if time.Now().After(end) {
			t.Fatalf("GC percentage with a 100 MiB heap = %d%%, want %d%%", set(), minGCPercent)
		}
	}
	runtime.KeepAlive(large)
	large[0] = nil
	for end := time.Now().Add(time.Minute); set() != defaultGCPercent; time.Sleep(time.Millisecond) {
		runtime.GC()
		if time.Now().After(end) {
			t.Fatal("the GC percentage did not return to the default after the heap shrank")
		}
	}
}
