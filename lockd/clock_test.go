package lockd

import (
	"runtime"
	"sync/atomic"
	"testing"
)

// TestBootTimeNeverRunsAhead repeatedly recomputes the clock offset while the machine is so busy
// that threads can be preempted anywhere. bootTime must never run ahead of CLOCK_BOOTTIME, because
// a lease would then last too long.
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
