package load

import (
	"fmt"
	"os"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// An arena is a page of memory that all worker processes in a measurement share. They use it to
// verify that a contended lock is really exclusive.
//
// Only the lock's holder writes holder, lastHolder, releasedAt and grantCount. They are atomic
// nonetheless, so that a broken lock causes a wrong count rather than a data race.
type arena struct {
	holder     atomic.Int64 // holder's worker number + 1; 0 if free
	lastHolder atomic.Int64 // most recent holder's worker number + 1
	releasedAt atomic.Int64 // clock() when the last release started
	grantCount atomic.Int64 // incremented non-atomically, so only correct under the lock

	// outage holds the times just before and just after the benchmark killed the leader. Once
	// outage[1] is nonzero, both are valid.
	outage [2]atomic.Int64
	// firstNewLock is the time at which the cluster recovered after the benchmark killed the
	// leader. The cluster has recovered once it grants a new lock that was requested after the
	// leader died.
	firstNewLock atomic.Int64
}

// arenaSize is one page, the smallest size that mmap(2) can map.
const arenaSize = 4096

// makeArena creates and maps a temporary file, which the workers open by path. The returned
// function unmaps and removes the file.
func makeArena() (a *arena, path string, drop func(), err error) {
	f, err := os.CreateTemp("", "lockfs-bench-")
	if err != nil {
		return nil, "", nil, err
	}
	defer f.Close()
	if err := f.Truncate(arenaSize); err != nil {
		os.Remove(f.Name())
		return nil, "", nil, err
	}
	a, unmap, err := mapArena(f.Name())
	if err != nil {
		os.Remove(f.Name())
		return nil, "", nil, err
	}
	return a, f.Name(), func() { unmap(); os.Remove(f.Name()) }, nil
}

func mapArena(path string) (a *arena, unmap func(), err error) {
	fd, err := unix.Open(path, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("open %s: %w", path, err)
	}
	defer unix.Close(fd)
	page, err := unix.Mmap(fd, 0, arenaSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, nil, fmt.Errorf("map %s: %w", path, err)
	}
	return (*arena)(unsafe.Pointer(&page[0])), func() { _ = unix.Munmap(page) }, nil
}

// noteAcquire records that the given worker was granted the lock, and fails if another worker still
// holds it. It returns the nanoseconds since the last release started, and whether the previous
// holder was a different worker.
func (a *arena) noteAcquire(worker int, now int64) (since int64, handOff bool, err error) {
	me := int64(worker) + 1
	if !a.holder.CompareAndSwap(0, me) {
		return 0, false, fmt.Errorf("mutual exclusion violated: worker %d was granted the lock while worker %d held it", worker, a.holder.Load()-1)
	}
	last := a.lastHolder.Swap(me)
	a.grantCount.Store(a.grantCount.Load() + 1)
	return now - a.releasedAt.Load(), last != 0 && last != me, nil
}

// noteRelease records that the given worker is about to release the lock. It fails if that worker
// is not the recorded holder.
func (a *arena) noteRelease(worker int, now int64) error {
	a.releasedAt.Store(now)
	if me := int64(worker) + 1; !a.holder.CompareAndSwap(me, 0) {
		return fmt.Errorf("mutual exclusion violated: worker %d was granted the lock while worker %d held it", a.holder.Load()-1, worker)
	}
	return nil
}

// clock returns CLOCK_MONOTONIC in nanoseconds, which is comparable across processes.
func clock() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(err)
	}
	return ts.Nano()
}
