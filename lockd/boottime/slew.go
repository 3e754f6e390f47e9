package boottime

import (
	"math"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// A SlewMeter measures how far a time daemon has changed the rate of this machine's clocks. chrony
// corrects the time that way, by up to 8.3%, which is more than a lease's margin. Timers and
// CLOCK_BOOTTIME are slewed too. Only CLOCK_MONOTONIC_RAW is not, but it has no timers and stops
// during a suspend, so it can only serve for comparison.
//
// The zero value is ready to use, and safe for concurrent use.
type SlewMeter struct {
	mu        sync.Mutex
	sampledAt time.Duration // by the caller's clock
	last      clockSample   // zero before the first sample
	slew      Slew
}

// Slew is what a SlewMeter has measured. It ignores a slew below minSlew.
type Slew struct {
	Slowness float64       // the fraction of real time that the clocks are currently losing
	Gained   time.Duration // the total that they have gained while they ran fast
}

const (
	// minSlew is far above an ordinary frequency correction, and two of them fit a lease's margin.
	minSlew = 0.01
	// Together, these two limits keep the error of a measurement below 0.1%.
	sampleInterval = 100 * time.Millisecond
	maxSampleTime  = 50 * time.Microsecond
)

// A clockSample is a reading of the slewed clock between two of the raw one.
type clockSample struct{ rawBefore, slewed, rawAfter time.Duration }

// Measure returns the slew. The argument is the time on any of the caller's clocks, and only spares
// the system calls if the last sample is recent.
func (m *SlewMeter) Measure(now time.Duration) Slew {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now-m.sampledAt >= sampleInterval {
		m.add(now, clockSample{
			rawBefore: readClock(unix.CLOCK_MONOTONIC_RAW),
			slewed:    readClock(unix.CLOCK_MONOTONIC),
			rawAfter:  readClock(unix.CLOCK_MONOTONIC_RAW),
		})
	}
	return m.slew
}

func (m *SlewMeter) add(now time.Duration, s clockSample) {
	if wasPreempted := s.rawAfter-s.rawBefore > maxSampleTime; wasPreempted {
		return
	}
	m.sampledAt = now
	elapsed := s.rawBefore - m.last.rawBefore
	if elapsed < sampleInterval/2 {
		return
	}
	last := m.last
	m.last = s
	if last == (clockSample{}) {
		return
	}

	gain := s.slewed - last.slewed - elapsed
	rate := float64(gain) / float64(elapsed)
	m.slew.Slowness = 0
	switch {
	case math.Abs(rate) < minSlew:
	case rate < 0:
		m.slew.Slowness = -rate
	default:
		m.slew.Gained += gain
	}
}

// readClock returns 0 if the clock cannot be read.
func readClock(id int32) time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(id, &now)
	return time.Duration(now.Nano())
}
