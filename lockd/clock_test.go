package lockd

import (
	"runtime"
	"sync/atomic"
	"testing"
)

// TestBootTime sets the clock anew again and again while the machine is so busy that threads are
// paused between any two instructions. The clock is never ahead of the system's, since a lease
// would then last too long.
func TestBootTime(t *testing.T) {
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
		bootTime() // sets it
		got := bootTime()
		if ahead := got - readBootTime(); ahead > int64(maxReadingGap) {
			t.Fatalf("ahead by %d ns", ahead)
		}
	}
}
