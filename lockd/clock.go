package lockd

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// bootTime returns CLOCK_BOOTTIME in nanoseconds. Unlike Go's monotonic clock, it keeps running
// while the machine is suspended.
//
// To avoid a system call on every request, bootTime adds a cached offset to the monotonic clock.
// Suspending the machine invalidates the offset, but also makes the wall clock jump. bootTime
// therefore recomputes the offset after every such jump. Setting the wall clock causes only a
// harmless extra recomputation.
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

// bootTimeSlowness returns the fraction of real time that bootTime is currently losing.
func bootTimeSlowness(now int64) float64 { return slewMeter.Measure(time.Duration(now)).Slowness }

// bootTimeOffset returns CLOCK_BOOTTIME minus time.Since(clockStart). It retries if the thread was
// paused between reading the two clocks, because the result would be too large. Correcting that
// error later would set the lease clock back, and so let a lease last too long.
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
	slewMeter    boottime.SlewMeter
)

func readBootTime() int64 { return int64(boottime.Now()) }
