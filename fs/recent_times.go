package fs

import (
	"sync"
	"time"
)

// recentTimes records when something last happened to each key, by Host.Now. It is a hash table of a
// fixed size, so it never allocates, and a key can displace another.
type recentTimes[K uint32 | uint64] struct {
	mu    sync.Mutex
	slots [1024]recentTime[K]
}

type recentTime[K any] struct {
	key K
	at  time.Duration
}

func (r *recentTimes[K]) note(key K, at time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.slots[key%K(len(r.slots))] = recentTime[K]{key, at}
}

// lastOf returns 0 if the key is not in the table.
func (r *recentTimes[K]) lastOf(key K) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slot := r.slots[key%K(len(r.slots))]; slot.key == key {
		return slot.at
	}
	return 0
}
