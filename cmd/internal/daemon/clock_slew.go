package daemon

import (
	"context"
	"log/slog"
	"math"
	"time"

	"golang.org/x/sys/unix"
)

// A time daemon corrects the clock by slewing it: it changes its rate, and with it that of the clock
// that leases use. A lease is safe only while the rates on two hosts differ by less than 2.5%, but
// chrony slews by up to 8.3% by default. CLOCK_MONOTONIC_RAW is never slewed, so we compare with it.
// Unlike adjtimex(2), that is allowed under every system call filter.

const (
	maxSlew           = 0.01
	slewCheckInterval = 5 * time.Second
)

// watchClockSlew warns of a slewed clock until ctx is done.
func watchClockSlew(ctx context.Context, log *slog.Logger) {
	detector := slewDetector{log: log}
	for tick := time.Tick(slewCheckInterval); ; {
		detector.add(clockReading{
			rawBefore: readClock(unix.CLOCK_MONOTONIC_RAW),
			slewed:    readClock(unix.CLOCK_MONOTONIC),
			rawAfter:  readClock(unix.CLOCK_MONOTONIC_RAW),
		})
		select {
		case <-tick:
		case <-ctx.Done():
			return
		}
	}
}

// readClock returns 0 if the clock cannot be read.
func readClock(id int32) time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(id, &now)
	return time.Duration(now.Nano())
}

// A clockReading is a reading of the slewed clock between two of the raw one.
type clockReading struct{ rawBefore, slewed, rawAfter time.Duration }

// A slewDetector warns once each time that the slew starts to exceed maxSlew.
type slewDetector struct {
	log       *slog.Logger
	last      clockReading // zero before the first reading
	isSlewing bool
}

func (d *slewDetector) add(now clockReading) {
	// Together, these two limits keep the error of a measurement near 0.1%.
	elapsed := now.rawBefore - d.last.rawBefore
	wasPreempted := now.rawAfter-now.rawBefore > time.Millisecond
	if wasPreempted || elapsed < time.Second {
		return
	}
	last := d.last
	d.last = now
	if last == (clockReading{}) {
		return
	}

	slew := float64(now.slewed-last.slewed)/float64(elapsed) - 1
	isSlewing := math.Abs(slew) > maxSlew
	if isSlewing && !d.isSlewing {
		d.log.Warn("the clock is being slewed by more than 1%, so a partitioned host could keep its locks for too long; "+
			"with chrony, set maxslewrate 1000", "percent", math.Round(slew*1000)/10)
	}
	d.isSlewing = isSlewing
}
