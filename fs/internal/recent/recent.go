// Package recent caches expensive results for ten times as long as they took to compute. A program
// that polls then gets slightly stale results, and the daemon spends at most a tenth of its time
// recomputing them.
package recent

import (
	"sync"
	"time"
)

const reuseFactor = 10

// Results caches one result per key. The zero value is empty, and it is safe for concurrent use.
type Results[K comparable, V any] struct{ byKey sync.Map }

// Get returns the cached result for a key, or nil.
func (r *Results[K, V]) Get(key K) *V {
	kept, _ := r.byKey.Load(key)
	result, _ := kept.(*V)
	return result
}

// Keep caches a result that has just been computed. began is when the computation started, which
// determines how long the result is kept.
func (r *Results[K, V]) Keep(key K, result *V, began time.Time) {
	r.byKey.Store(key, result)
	time.AfterFunc(reuseFactor*time.Since(began), func() { r.byKey.CompareAndDelete(key, result) })
}

// Forget drops the result for a key.
func (r *Results[K, V]) Forget(key K) { r.byKey.Delete(key) }
