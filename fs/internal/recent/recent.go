// Package recent keeps results that take long to compute, for ten times as long as that took. So a
// program that asks again and again gets answers that are a little old, and the daemon spends no
// more than a tenth of its time on them.
package recent

import (
	"sync"
	"time"
)

const reuseFactor = 10

// Results has the kept result for each key. The zero value is empty. It is safe for concurrent use.
type Results[K comparable, V any] struct{ byKey sync.Map }

// Get returns the result for a key, or nil.
func (r *Results[K, V]) Get(key K) *V {
	kept, _ := r.byKey.Load(key)
	result, _ := kept.(*V)
	return result
}

// Keep keeps a result whose computation began at a time, and has just ended.
func (r *Results[K, V]) Keep(key K, result *V, began time.Time) {
	r.byKey.Store(key, result)
	time.AfterFunc(reuseFactor*time.Since(began), func() { r.byKey.CompareAndDelete(key, result) })
}

// Forget drops the result for a key.
func (r *Results[K, V]) Forget(key K) { r.byKey.Delete(key) }
