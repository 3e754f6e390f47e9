package lockd

import (
	"runtime"
	"sync/atomic"
	"testing"
)

// TestBootTimeNeverRunsAhead checks that bootTime does not run ahead of CLOCK_BOOTTIME, even under
// heavy preemption. A clock that ran ahead would later jump back, which would lengthen a lease.
func TestBootTimeNeverRunsAhead(t *testing.T) {
	old := clockOffsets.Load()
	defer clockOffsets.Store(old)
	var stop atomic.Bool
	defer stop.Store(true)
	busy := 4 * runtime.NumCPU()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(busy + 1))
	for range busy {
		go func() {
			for !stop.Load() {
			}
		}()
	}
	for range 200_000 {
		clockOffsets.Store(nil)
		bootTime() // recomputes the offset
		got := bootTime()
		if ahead := got - readBootTime(); ahead > int64(maxReadingGap) {
			t.Fatalf("bootTime is %d ns ahead of CLOCK_BOOTTIME", ahead)
		}
	}
}
