package guard

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/watchdog"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// ErrDisarmed is returned when a lock's fence needs the watchdog, but the watchdog is disarmed for
// maintenance.
var ErrDisarmed = errors.New("its watchdog is disarmed for maintenance; run lockfs watchdog arm")

// A resetter uses the watchdog to enforce `reset` fences. The holder of such a lock has a deadline,
// after which the lock may be granted to someone else. Unless the holder dies first, the machine
// must be reset by that deadline.
//
// The resetter feeds the watchdog until the deadline is near, and then closes the device, which
// leaves the watchdog running:
//
//	              close the    last safe time
//	              device       to close it                    deadline
//	── keep feeding ──┼── margin ──┼── Watchdog.Timeout + Delay ──┤
//
// The kernel feeds a watchdog one last time when its device is closed, even if the close is due to
// the guard's death. A late close would thus postpone the reset past the deadline. Once the device
// is closed, nothing can delay the reset. If the holder dies in time, the resetter reopens the
// device and stops the watchdog.
type resetter struct {
	log    *slog.Logger
	open   func(path string) (device, error)
	record func(*Reset) // persists why the machine may be reset; called with nil to clear that

	settings       Watchdog
	device         device // nil while the device is closed
	isRunning      bool
	isDisarmed     bool
	nextFeed       time.Duration
	recordedReason string // the reason last passed to record
}

// A device is the subset of watchdog.Device's methods that the guard uses, so that tests can fake
// the watchdog.
type device interface {
	SetTimeout(time.Duration) (time.Duration, error)
	Feed() error
	Abandon()
	Stop() error
}

func openDevice(path string) (device, error) {
	d, err := watchdog.Open(path)
	if err != nil {
		return nil, err
	}
	return d, nil
}

// A resetDue is the time by which the machine must have been reset if the holder is still alive.
type resetDue struct {
	at, margin time.Duration
	holder     *holder
}

// check verifies that a watchdog device is usable for fencing, and returns its timeout. If the
// guard has already armed that device, check skips watchdog.Check and returns the timeout in use.
func (r *resetter) check(c WatchdogCheck) (time.Duration, error) {
	if r.isRunning && r.settings.Device == c.Device {
		return r.settings.Timeout, nil
	}
	return watchdog.Check(c.Device, c.Wanted)
}

// arm makes sure that the watchdog is running. It is called for each new holder that has a reset
// fence.
func (r *resetter) arm(w Watchdog) error {
	switch {
	case r.isDisarmed:
		return ErrDisarmed
	case r.isRunning && r.settings != w:
		return fmt.Errorf("the watchdog %s is still armed with other settings", r.settings.Device)
	case r.isRunning || w.Device == "":
		return nil
	}
	r.settings = w
	if err := r.feed(); err != nil {
		return fmt.Errorf("the watchdog %s: %w", w.Device, err)
	}
	return nil
}

// inherit takes responsibility for a watchdog that a previous guard may have left running.
func (r *resetter) inherit(w Watchdog) {
	if !r.isRunning && w.Device != "" {
		r.settings, r.isRunning = w, true
	}
}

// update feeds or stops the watchdog, and returns the time at which it must be called again.
//
// The due argument says when the machine must be reset if a holder is still alive. While that time
// is far off, update feeds the watchdog. When it is near, update closes the device and lets the
// watchdog count down. If no holder needs the watchdog, the argument is nil and update stops the
// watchdog.
func (r *resetter) update(now time.Duration, due *resetDue) (next time.Duration) {
	if due == nil || r.isDisarmed || due.holder.Watchdog.Device == "" {
		if err := r.stop(); err != nil {
			r.log.Error("cannot stop the watchdog, which may reset this machine", "device", r.settings.Device, "err", err)
			return now + retryPause
		}
		return boottime.Never
	}
	if !r.isRunning { // maintenance has ended
		r.settings = *due.holder.Watchdog
	}

	lastClose := due.at - r.settings.resetTime()
	if closeAt := lastClose - due.margin; now < closeAt {
		if now >= r.nextFeed || r.device == nil {
			r.nextFeed = now + r.settings.Timeout/4
			if err := r.feed(); err != nil {
				r.log.Error("cannot feed the watchdog", "device", r.settings.Device, "err", err)
			}
		}
		r.noteArmed(due.holder)
		return min(r.nextFeed, closeAt)
	}

	// The deadline is near, so stop feeding. Closing feeds the device once more, so after lastClose
	// it would postpone the reset past the deadline.
	if r.device != nil && now <= lastClose {
		r.device.Abandon()
		r.device = nil
	}
	r.noteExpiry(due.holder)
	return boottime.Never
}

// feed restarts the watchdog's countdown, opening the device first if necessary.
func (r *resetter) feed() error {
	if r.device != nil {
		return r.device.Feed()
	}
	d, err := r.open(r.settings.Device)
	if err != nil {
		return err
	}
	r.device, r.isRunning = d, true
	timeout, err := d.SetTimeout(r.settings.Timeout)
	if err == nil && timeout != r.settings.Timeout {
		err = fmt.Errorf("its timeout is %v, and was %v at the start", timeout, r.settings.Timeout)
	}
	return err
}

func (r *resetter) stop() (err error) {
	if !r.isRunning {
		return nil
	}
	if r.device == nil {
		r.device, err = r.open(r.settings.Device)
		if err != nil {
			return err
		}
	}
	err, r.device = r.device.Stop(), nil
	if err == nil {
		r.isRunning, r.recordedReason = false, ""
		r.record(nil)
	}
	return err
}

// armedReason is the explanation given if the watchdog resets the machine unexpectedly. The guard
// cannot record a reason at that moment, so it writes this text to disk in advance.
const armedReason = "the guard did not feed the watchdog while the lock was held: it was killed or stopped, or the machine failed"

func (r *resetter) noteArmed(h *holder) {
	if r.recordedReason != armedReason {
		r.note(h, armedReason)
	}
}

func (r *resetter) noteExpiry(h *holder) {
	reason := "the holder had to die (" + h.reason + "), and the guard could not confirm its death in time"
	if len(h.survivors) > 0 {
		reason += "; alive: " + strings.Join(h.survivors, ", ")
	}
	if !r.isRunning || reason == r.recordedReason {
		return
	}
	r.note(h, reason)
	if len(h.survivors) > 0 {
		r.log.Error("the watchdog is about to reset this machine", "path", h.Path, "pid", h.PID, "why", reason)
	}
}

func (r *resetter) note(h *holder, reason string) {
	r.recordedReason = reason
	r.record(&Reset{Time: time.Now(), Device: r.settings.Device, Path: h.Path, PID: h.PID, Comm: h.Comm, Reason: reason})
}
