package lockd

import (
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
)

// bootTime returns CLOCK_BOOTTIME in ns. Unlike the clock of package time it continues while the
// machine is suspended.
//
// Every request reads it, and for a Go program reading it is a system call. So it is computed from
// the monotonic clock, which needs none, plus the time spent suspended. A suspension also moves the
// time of day ahead of the monotonic clock. Only if the distance of these two has changed is
// CLOCK_BOOTTIME read again. If an administrator sets the time of day, this causes one needless
// reading.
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

// bootTimeOffset returns how far CLOCK_BOOTTIME is ahead of the monotonic clock since clockStart.
// The two clocks cannot be read at once, so it reads them again if the thread was paused between
// the readings. Otherwise bootTime would be ahead by that pause, and would jump back at the next
// correction. A lease would then last that much longer than the cluster thinks.
func bootTimeOffset() int64 {
	for {
		before := time.Since(clockStart)
		boot := readBootTime()
		if time.Since(clockStart)-before < maxReadingGap {
			return boot - int64(before)
		}
	}
}

// maxReadingGap is the largest time between two readings that count as simultaneous. It is some
// hundred times the time that they take.
const maxReadingGap = 50 * time.Microsecond

// clockDrift is how far the clocks may drift apart before CLOCK_BOOTTIME is read. A shorter
// suspension is not noticed.
const clockDrift = int64(time.Millisecond)

// clockOffset say how far the time of day and CLOCK_BOOTTIME are ahead of the monotonic clock since
// clockStart.
type clockOffset struct{ wall, boot int64 }

var (
	clockStart   = time.Now()
	clockOffsets atomic.Pointer[clockOffset]
)

func readBootTime() int64 { return int64(boottime.Now()) }
