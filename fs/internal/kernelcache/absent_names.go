package kernelcache

import (
	"hash/maphash"
	"sync"
	"time"
)

// absentNames tracks the names for which the kernel may have cached a negative entry. Only these
// need to be invalidated when they are created elsewhere. Each such invalidation waits for the
// directory lock, so invalidating every new name would fall behind whenever this host is creating
// names in the same directory.
//
// Names are hashed into a fixed number of slots, so memory use is constant and false positives are
// possible. To avoid missing a concurrent creation, the caller must add a name before its final
// check of the view.
type absentNames struct {
	mu sync.Mutex
	// expirySeconds is indexed by the hash of a name (see absentSlot). Each element is the time by
	// which the kernel's negative entries for all names with that hash will have expired, in
	// seconds on the host's clock.
	expirySeconds []uint32
	allUntil      time.Duration // see AddAll
}

const (
	absentSlots = 1 << 16
	// absentMargin is how long absentNames remembers a negative entry beyond the entry's timeout.
	// The kernel starts the timeout only when it receives our reply, so the entry expires somewhat
	// later than we calculate.
	absentMargin = 10 * time.Second
)

var absentSeed = maphash.MakeSeed()

func absentSlot(parent uint64, name string) uint64 {
	return (maphash.String(absentSeed, name) + parent) % absentSlots
}

// Add records that the kernel may cache a negative entry for a name. valid is the entry's timeout.
func (a *absentNames) Add(parent uint64, name string, now, valid time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.expirySeconds == nil {
		a.expirySeconds = make([]uint32, absentSlots)
	}
	end := &a.expirySeconds[absentSlot(parent, name)]
	*end = max(*end, uint32((now+valid+absentMargin)/time.Second))
}

// AddAll records that the kernel may have cached a negative entry for any name, with the given
// timeout. It is used after a reload, when the previous daemon's negative entries are unknown. It
// must be called before the first request.
func (a *absentNames) AddAll(now, valid time.Duration) { a.allUntil = now + valid + absentMargin }

// Has reports whether the kernel may have a negative entry cached for a name.
func (a *absentNames) Has(parent uint64, name string, now time.Duration) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if now < a.allUntil {
		return true
	}
	return a.expirySeconds != nil && uint32(now/time.Second) < a.expirySeconds[absentSlot(parent, name)]
}
