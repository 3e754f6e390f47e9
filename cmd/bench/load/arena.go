package load

import (
	"fmt"
	"os"
	"sync/atomic"
	"unsafe"

	"golang.org/x/sys/unix"
)

// An arena is the memory that the workers of a round share, to check that a contended lock
// excludes. The worker that holds the lock writes its fields. They are atomic, so that a lock that
// does not exclude shows as a wrong count and not as a data race.
type arena struct {
	holder     atomic.Int64 // number of the holder + 1; 0: free
	lastHolder atomic.Int64 // number of the last holder + 1
	releasedAt atomic.Int64 // clock at the beginning of the last release
	grantCount atomic.Int64 // incremented by load and store, which is only correct under the lock

	// W5: clock before and after the leader was killed; [1] is set last
	outage [2]atomic.Int64
	// W5: clock at the first grant of a new lock that was requested after that
	firstNewLock atomic.Int64
}

// arenaSize is the size of a page, the least that mmap(2) maps.
const arenaSize = 4096

// makeArena creates and maps the file for the workers. drop unmaps and removes it.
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

// noteAcquire notes that a worker was granted the lock. It returns the time since the beginning of
// the last release, and whether another worker released it.
func (a *arena) noteAcquire(worker int, now int64) (since int64, handOff bool, err error) {
	me := int64(worker) + 1
	if !a.holder.CompareAndSwap(0, me) {
		return 0, false, fmt.Errorf("mutual exclusion violated: worker %d was granted the lock while worker %d held it", worker, a.holder.Load()-1)
	}
	last := a.lastHolder.Swap(me)
	a.grantCount.Store(a.grantCount.Load() + 1)
	return now - a.releasedAt.Load(), last != 0 && last != me, nil
}

// noteRelease notes that a worker is about to release the lock.
func (a *arena) noteRelease(worker int, now int64) error {
	a.releasedAt.Store(now)
	if me := int64(worker) + 1; !a.holder.CompareAndSwap(me, 0) {
		return fmt.Errorf("mutual exclusion violated: worker %d was granted the lock while worker %d held it", a.holder.Load()-1, worker)
	}
	return nil
}

// clock returns the time in nanoseconds on a clock that is the same for all processes of the
// machine.
func clock() int64 {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts); err != nil {
		panic(err)
	}
	return ts.Nano()
}
