package lockd

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// bootTime returns CLOCK_BOOTTIME in nanoseconds. Unlike Go's monotonic clock, it keeps running
// while the machine is suspended.
//
// Every request reads this clock, and reading it directly from Go costs a system call. bootTime
// therefore adds a cached offset to the monotonic clock, which needs none. A suspension advances
// the wall clock relative to the monotonic clock, so the offset is refreshed only when the
// difference between those two changes. Setting the wall clock merely causes one unnecessary
// refresh.
func bootTime() int64 {
	t := time.Now()
	mono := int64(t.Sub(clockStart))
	ahead := t.UnixNano() - mono
	o := clockOffsets.Load()
	if o == nil || ahead-o.wall > clockDrift || o.wall-ahead > clockDrift {
		o = &clockOffset{wall: ahead, boot: bootTimeOffset()}
		clockOffsets.Store(o)
	}
	return mono + o.boot
}

// bootTimeOffset returns CLOCK_BOOTTIME minus time.Since(clockStart). The two clocks cannot be read
// atomically, so it retries if the thread was paused between the reads. Such a pause would make the
// offset too large, and bootTime would jump back the next time that it recomputed the offset. A
// lease would then last longer than the cluster assumes.
func bootTimeOffset() int64 {
	for {
		before := time.Since(clockStart)
		boot := readBootTime()
		if time.Since(clockStart)-before < maxReadingGap {
			return boot - int64(before)
		}
	}
}

// maxReadingGap is the most time that bootTimeOffset allows between its reads of the monotonic
// clock and of CLOCK_BOOTTIME. It is a few hundred times as long as the reads normally take.
const maxReadingGap = 50 * time.Microsecond

// clockDrift is how far the wall clock may move relative to the monotonic clock before bootTime
// rereads CLOCK_BOOTTIME. Such a move is how bootTime detects that the machine was suspended,
// because the monotonic clock stops during a suspend. A suspend shorter than clockDrift goes
// unnoticed.
const clockDrift = int64(time.Millisecond)

// clockOffset caches how far the wall clock and CLOCK_BOOTTIME are ahead of time.Since(clockStart),
// in nanoseconds. It lets bootTime avoid a system call.
type clockOffset struct{ wall, boot int64 }

var (
	clockStart   = time.Now()
	clockOffsets atomic.Pointer[clockOffset]
)

func readBootTime() int64 { return int64(boottime.Now()) }
