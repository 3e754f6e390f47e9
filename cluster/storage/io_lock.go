package storage

import (
	"context"
	"math"

	"golang.org/x/sync/semaphore"
)

// ioLock is a readers-writer lock that may be held during disk I/O. It avoids sync.RWMutex because
// simulated time (testing/synctest) cannot advance while a goroutine is blocked on a mutex, which
// would make it impossible to simulate a slow disk.
type ioLock struct{ slots *semaphore.Weighted }

const allSlots = math.MaxInt32

func newIOLock() ioLock { return ioLock{semaphore.NewWeighted(allSlots)} }

// Lock locks l for writing. Like RLock, it ignores the semaphore's error, which can occur only if
// the context is canceled.
func (l ioLock) Lock()    { _ = l.slots.Acquire(context.Background(), allSlots) }
func (l ioLock) Unlock()  { l.slots.Release(allSlots) }
func (l ioLock) RLock()   { _ = l.slots.Acquire(context.Background(), 1) }
func (l ioLock) RUnlock() { l.slots.Release(1) }
