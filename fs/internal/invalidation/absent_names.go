package invalidation

import (
	"hash/maphash"
	"sync"
	"time"
)

// AbsentNames are the names of which the kernel may have cached that they do not exist. Only these
// must be invalidated when they are made elsewhere. Such an invalidation waits for the lock of its
// directory, so one for each new name would fall behind while this host makes names there too.
//
// Names share a slot by their hash, so the memory is fixed, and a name may be found that was never
// added. As with KnownDirs, a name is added before the view is read for the last time.
type AbsentNames struct {
	mu sync.Mutex
	// by slot: the second of the host's clock until which a name may be cached
	expirySeconds []uint32
	allUntil      time.Duration // see AddAll
}

const (
	absentSlots = 1 << 16
	// absentMargin is added to the time for which the kernel keeps a name, which begins with the
	// reply.
	absentMargin = 10 * time.Second
)

var absentSeed = maphash.MakeSeed()

func absentSlot(parent uint64, name string) uint64 {
	return (maphash.String(absentSeed, name) + parent) % absentSlots
}

// Add notes that the kernel caches the absence of a name for a time.
func (a *AbsentNames) Add(parent uint64, name string, now, valid time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.expirySeconds == nil {
		a.expirySeconds = make([]uint32, absentSlots)
	}
	end := &a.expirySeconds[absentSlot(parent, name)]
	*end = max(*end, uint32((now+valid+absentMargin)/time.Second))
}

// AddAll lets every name count as cached for a time, because the daemon before may have given it to
// the kernel. It must be called before the first request.
func (a *AbsentNames) AddAll(now, valid time.Duration) { a.allUntil = now + valid + absentMargin }

// Has reports whether the kernel may have cached that a name does not exist.
func (a *AbsentNames) Has(parent uint64, name string, now time.Duration) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return now < a.allUntil || a.expirySeconds != nil && uint32(now/time.Second) < a.expirySeconds[absentSlot(parent, name)]
}
