package kernelcache

import (
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestChangedDirs repeatedly changes two directories. Each must be invalidated once in every
// interval of changedDirsTime. The last change must also be followed by an invalidation.
func TestChangedDirs(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var dirs changedDirs
		invalidated := make(chan uint64, 1000)
		invalidate := func(dir uint64) { invalidated <- dir }
		for range 100 { // one change per directory per millisecond, for two periods
			dirs.Add(7, invalidate)
			dirs.Add(8, invalidate)
			faketime.Sleep(time.Millisecond)
		}
		faketime.Sleep(changedDirsTime)

		close(invalidated)
		count := make(map[uint64]int)
		for dir := range invalidated {
			count[dir]++
		}
		if want := []int{count[7], count[8]}; !slices.Equal(want, []int{2, 2}) {
			t.Errorf("invalidated %v times, want 2 of each", want)
		}

		dirs.Add(7, func(uint64) {})
		faketime.Sleep(changedDirsTime)
		if dirs.dirs != nil {
			t.Errorf("directories still pending after changedDirsTime: %v", dirs.dirs)
		}
	})
}
