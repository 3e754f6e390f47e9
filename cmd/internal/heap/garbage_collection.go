package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// smallHeapHeadroom is how much a daemon with a small heap may allocate before the next garbage collection.
// By default that is as much as it has, and a daemon with few locks has so little that it would
// collect garbage many times a second.
const smallHeapHeadroom = 32 << 20

// defaultGCPercent is the default of the Go runtime.
const defaultGCPercent = 100

// minGCPercent is the percentage by which a large heap may grow. Every host has the whole state, so
// memory matters more than the time of the collections.
const minGCPercent = 50

// The cost of a collection depends on the bytes that contain pointers. Locks and files do, and
// values do not. So a still larger heap may grow by minGCPercent of these bytes, which keeps the
// cost for each lock the same however many locks there are. That growth is between largeHeapRoom
// and maxHeapRoom, and at least leastGCPercent of the heap.
const (
	largeHeapHeadroom = 256 << 20
	maxHeapHeadroom   = 768 << 20
	leastGCPercent    = 15
)

// gcPercent returns the percentage by which the heap may grow before the next collection. live is
// the size of the heap, and withPointers the part of it that contains pointers. A quarter of the
// heap is subtracted from heapRoom, so that the first locks of a daemon fill memory that the daemon
// has anyway.
func gcPercent(live, withPointers uint64) int {
	if live > largeHeapHeadroom*100/minGCPercent {
		room := min(max(largeHeapHeadroom, min(withPointers, live)*minGCPercent/100), maxHeapHeadroom)
		return max(leastGCPercent, int(room*100/live))
	}
	return max(minGCPercent, int(smallHeapHeadroom*100/max(live, smallHeapHeadroom/16))-25)
}

// tuneGCPercent sets the percentage after each garbage collection. A GOGC in the environment comes
// first.
func tuneGCPercent() {
	if os.Getenv("GOGC") != "" {
		return
	}
	current := defaultGCPercent
	afterEachCollection(func(live, withPointers uint64) {
		percent := gcPercent(live, withPointers)
		// each change stops the program for a moment
		if percent*5 < current*4 || percent*4 > current*5 {
			current = percent
			debug.SetGCPercent(percent)
		}
	})
}

// afterEachCollection calls f at once and after each garbage collection, with the size of the heap
// and the part of it that contains pointers. f must not take long.
func afterEachCollection(f func(live, withPointers uint64)) {
	type collected struct{ _ *byte } // its finalizer runs after each collection
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/heap:bytes"}}
	var call func(*collected)
	call = func(c *collected) {
		metrics.Read(heap)
		f(heap[0].Value.Uint64(), heap[1].Value.Uint64())
		runtime.SetFinalizer(c, call)
	}
	call(new(collected))
}
