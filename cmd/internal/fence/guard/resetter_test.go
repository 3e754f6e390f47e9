package guard

import (
	"log/slog"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/tests/support/property"
)

// A modelDevice behaves like a kernel watchdog: every operation feeds it, including close.
type modelDevice struct {
	now, timeout time.Duration
	resetAt      time.Duration
	isOpen       bool
	hasReset     bool

	openErr, feedErr, stopErr error
}

func (d *modelDevice) open(string) (device, error) {
	if d.openErr != nil {
		return nil, d.openErr
	}
	d.isOpen, d.resetAt = true, d.now+d.timeout
	return d, nil
}

func (d *modelDevice) SetTimeout(time.Duration) (time.Duration, error) { return d.timeout, d.Feed() }

func (d *modelDevice) Feed() error {
	if d.feedErr != nil {
		return d.feedErr
	}
	d.resetAt = d.now + d.timeout
	return nil
}

func (d *modelDevice) Abandon() { d.isOpen, d.resetAt = false, d.now+d.timeout }

func (d *modelDevice) Stop() error {
	if d.stopErr != nil {
		d.Abandon()
		return d.stopErr
	}
	d.isOpen, d.resetAt = false, boottime.Never
	return nil
}

// This test checks how the guard operates the watchdog, given a deadline by which a holder must be
// dead:
//
//   - If the holder survives, the machine is reset by the deadline, however late the guard wakes.
//   - A guard that wakes on time gives the holder a full watchdog timeout to die.
//   - Such a guard also closes the device in advance. A close feeds the watchdog, so a device left
//     open would delay the reset if the guard died.
//   - Once the holder is dead, the guard stops the watchdog.
func TestResetIsNeitherLateNorEarly(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		const timeout, margin, lease = 2 * time.Second, 250 * time.Millisecond, 9750 * time.Millisecond
		d := &modelDevice{timeout: timeout, resetAt: boottime.Never}
		var recorded *Reset
		r := resetter{log: slog.New(slog.DiscardHandler), open: d.open, record: func(r *Reset) { recorded = r }}
		settings := Watchdog{Device: "model", Timeout: timeout}
		due := &resetDue{at: lease, margin: margin, holder: &holder{HolderSpec: HolderSpec{Watchdog: &settings}}}
		if err := r.arm(settings); err != nil {
			t.Fatal(err)
		}
		isPunctual := rapid.Bool().Draw(t, "isPunctual")
		for renewals := rapid.IntRange(0, 20).Draw(t, "renewals"); d.now < d.resetAt; renewals-- {
			if renewals > 0 {
				due.at = d.now + lease
			}
			next := r.update(d.now, due)
			if d.resetAt > due.at || recorded == nil {
				t.Fatalf("at %v: reset due at %v, want it by the deadline %v; record = %v, want one", d.now, d.resetAt, due.at, recorded)
			}
			if next == boottime.Never {
				break
			}
			if d.now = next; !isPunctual {
				d.now += time.Duration(rapid.Int64Range(0, int64(timeout)).Draw(t, "delay"))
			}
		}
		if isPunctual && (d.isOpen || d.resetAt != due.at-margin) {
			t.Fatalf("device open = %v, reset due at %v; want it closed and due at %v", d.isOpen, d.resetAt, due.at-margin)
		}
		if r.update(d.now, nil); d.isOpen || d.resetAt != boottime.Never || recorded != nil {
			t.Fatalf("without a holder: device = %+v, record = %v; want it stopped and no record", d, recorded)
		}
	})
}
