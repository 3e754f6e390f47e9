// Package recent caches expensive results for ten times as long as they took to compute. A program
// that polls then gets slightly stale results, and the daemon spends at most a tenth of its time
// recomputing them.
package recent

import (
	"sync"
	"time"
)

const reuseFactor = 10

// Results caches one result per key. It is safe for concurrent use. The zero value is an empty
// cache.
type Results[K comparable, V any] struct{ byKey sync.Map }

// Get returns the cached result for a key, or nil.
func (r *Results[K, V]) Get(key K) *V {
	kept, _ := r.byKey.Load(key)
	result, _ := kept.(*V)
	return result
}

// Keep caches a result whose computation started at the given time and has just finished. The
// result is kept for reuseFactor times as long as the computation took.
func (r *Results[K, V]) Keep(key K, result *V, began time.Time) {
	r.byKey.Store(key, result)
	time.AfterFunc(reuseFactor*time.Since(began), func() { r.byKey.CompareAndDelete(key, result) })
}

// Forget drops the result for a key.
func (r *Results[K, V]) Forget(key K) { r.byKey.Delete(key) }
