package lockd

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// bootTime returns CLOCK_BOOTTIME in ns. Unlike the clock of package time it continues while the machine is suspended.
//
// Every request reads it, and for a Go program reading it is a system call. So it is computed from the monotonic clock, which needs none,
// plus the time spent suspended. A suspension also moves the time of day ahead of the monotonic clock. Only if the distance of these two
// has changed is CLOCK_BOOTTIME read again. If the time of day is set, this costs one reading too many.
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

// bootTimeOffset returns how far CLOCK_BOOTTIME is ahead of the monotonic clock since clockStart. The two cannot be read at once. If the thread
// was paused between them it reads them again. Otherwise the clock would be fast by the pause, until it is set anew and goes back, and a
// lease would last that much longer than the cluster thinks.
func bootTimeOffset() int64 {
	for {
		before := time.Since(clockStart)
		boot := readBootTime()
		if time.Since(clockStart)-before < maxReadingGap {
			return boot - int64(before)
		}
	}
}

// maxReadingGap is the largest time between two readings that count as one: some hundred times of what they take.
const maxReadingGap = 50 * time.Microsecond

// clockDrift is how far the clocks may drift apart before CLOCK_BOOTTIME is read. A shorter suspension is not noticed.
const clockDrift = int64(time.Millisecond)

// clockOffset say how far the time of day and CLOCK_BOOTTIME are ahead of the monotonic clock since clockStart.
type clockOffset struct{ wall, boot int64 }

var (
	clockStart   = time.Now()
	clockOffsets atomic.Pointer[clockOffset]
)

func readBootTime() int64 { return int64(boottime.Now()) }
