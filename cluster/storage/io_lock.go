package storage

import (
	"context"
	"math"

	"golang.org/x/sync/semaphore"
)

// ioLock is a lock for readers and writers that is held while the disk works. It is no
// sync.RWMutex, because simulated time (testing/synctest) stands still while a goroutine waits for
// a mutex. A simulated disk could then never be slow.
type ioLock struct{ slots *semaphore.Weighted }

const allSlots = math.MaxInt32

func newIOLock() ioLock { return ioLock{semaphore.NewWeighted(allSlots)} }

// Acquire fails only when its context ends.
func (l ioLock) Lock()    { _ = l.slots.Acquire(context.Background(), allSlots) }
func (l ioLock) Unlock()  { l.slots.Release(allSlots) }
func (l ioLock) RLock()   { _ = l.slots.Acquire(context.Background(), 1) }
func (l ioLock) RUnlock() { l.slots.Release(1) }
