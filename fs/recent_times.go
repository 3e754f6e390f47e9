package fs

import (
	"sync"
	"time"
)

// recentTimes records when something last happened to each key, by Host.Now. It is a hash table of a
// fixed size, so it never allocates, and a key can displace another.
type recentTimes struct {
	mu    sync.Mutex
	slots [1024]recentTime
}

type recentTime struct {
	key uint64
	at  time.Duration
}

func (r *recentTimes) note(key uint64, at time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.slots[key%uint64(len(r.slots))] = recentTime{key, at}
}

// lastOf returns 0 if the key is not in the table.
func (r *recentTimes) lastOf(key uint64) time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slot := r.slots[key%uint64(len(r.slots))]; slot.key == key {
		return slot.at
	}
	return 0
}
