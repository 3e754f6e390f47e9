package daemon

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// heapRoom is how much a daemon with a small heap may allocate before the next garbage collection. By default that is as much as it has, and
// a daemon with few locks has so little that it would collect garbage many times a second.
const heapRoom = 32 << 20

// defaultGCPercent is the default of the Go runtime.
const defaultGCPercent = 100

// minGCPercent is the room of a large heap. Every host has the whole state, so memory counts for more than the time of the collections.
const minGCPercent = 50

// maxHeapRoom is the room of a still larger heap, but at least leastGCPercent of it. Such a heap is mostly values, which the collector need
// not read.
const (
	maxHeapRoom    = 256 << 20
	leastGCPercent = 15
)

// gcPercent returns the percentage by which a live heap may grow. A quarter of the heap is taken off heapRoom, so that the first locks of a
// daemon use up room that it has anyway.
func gcPercent(live uint64) int {
	if live > maxHeapRoom*100/minGCPercent {
		return max(leastGCPercent, int(maxHeapRoom*100/live))
	}
	return max(minGCPercent, int(heapRoom*100/max(live, heapRoom/16))-25)
}

// keepHeapRoom sets the percentage after each garbage collection. A GOGC in the environment comes first.
func keepHeapRoom() {
	if os.Getenv("GOGC") != "" {
		return
	}
	type collected struct{ _ *byte } // its finalizer runs after each collection
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	current := defaultGCPercent
	var adjust func(*collected)
	adjust = func(c *collected) {
		metrics.Read(live)
		if percent := gcPercent(live[0].Value.Uint64()); percent*5 < current*4 || percent*4 > current*5 { // each change stops the program for a moment
			current = percent
			debug.SetGCPercent(percent)
		}
		runtime.SetFinalizer(c, adjust)
	}
	adjust(new(collected))
}
