package heap

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
)

// maxSmallHeap is the size up to which a heap keeps the runtime's default.
const maxSmallHeap = 32 << 20

// defaultGCPercent is the Go runtime's default GOGC.
const defaultGCPercent = 100

// minGCPercent is the percentage by which a large heap may grow between collections. Every host
// keeps the whole state in memory, so memory use matters more than collection time.
const minGCPercent = 50

// These constants limit how much a very large heap may grow between collections. That amount is its
// headroom.
//
// A collection's cost depends on the part of the heap that contains pointers, which excludes the
// files' values. The headroom is proportional to that part, so that the cost per lock stays
// constant as locks are added.
//
// The headroom is kept between largeHeapHeadroom and maxHeapHeadroom, but is never less than
// leastGCPercent of the whole heap.
const (
	largeHeapHeadroom = 256 << 20
	maxHeapHeadroom   = 768 << 20
	leastGCPercent    = 15
)

// gcPercent returns the percentage by which the heap may grow before the next collection. Its
// arguments are the size of the live heap and the size of the part that contains pointers.
//
// A heap above maxSmallHeap may grow by minGCPercent. A very large one has its own limits (see
// largeHeapHeadroom).
func gcPercent(live, withPointers uint64) int {
	if live > largeHeapHeadroom*100/minGCPercent {
		room := min(max(largeHeapHeadroom, min(withPointers, live)*minGCPercent/100), maxHeapHeadroom)
		return max(leastGCPercent, int(room*100/live))
	}
	if live > maxSmallHeap {
		return minGCPercent
	}
	return defaultGCPercent
}

// LimitGrowth adjusts the GC percentage after each collection, unless GOGC is set in the
// environment. Call it only once.
func LimitGrowth() {
	if os.Getenv("GOGC") != "" {
		return
	}
	current := defaultGCPercent
	afterEachCollection(func(live, withPointers uint64) {
		percent := gcPercent(live, withPointers)
		// SetGCPercent briefly stops the world, so ignore small changes.
		if percent*5 < current*4 || percent*4 > current*5 {
			current = percent
			debug.SetGCPercent(percent)
		}
	})
}

// afterEachCollection calls f now and after every garbage collection, with the live heap size and
// the part of it that contains pointers. f runs in a finalizer, so it must be quick.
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
