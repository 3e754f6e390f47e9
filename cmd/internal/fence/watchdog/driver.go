package watchdog

import "time"

// A Driver describes how late a type of watchdog may reset the machine, compared with its nominal
// timeout. The zero value describes a device that resets exactly at its timeout.
type Driver struct {
	countsTwice bool          // the first expiry only restarts the timer
	tick        time.Duration // the timer's granularity, by which it may be late
}

// lateDrivers lists the watchdog drivers that are known to reset the machine later than their
// timeout implies. The key is the driver's identity in sysfs.
var lateDrivers = map[string]Driver{
	// Linux halves the timeout only for the first version of Intel's TCO.
	"iTCO_wdt": {countsTwice: true, tick: 600 * time.Millisecond},
	// The ACPI WDAT table often describes the same TCO hardware, and the kernel cannot tell.
	"wdat_wdt": {countsTwice: true, tick: 600 * time.Millisecond},
}

// FindDriver returns the driver of a device. It does not open the device.
func FindDriver(path string) Driver {
	dir, err := findSysfs(path)
	if err != nil {
		return Driver{} // Check will reject the device
	}
	return lateDrivers[readAttribute(dir, "identity")]
}

// TimeoutFor returns the timeout to set on the watchdog, so that it resets the machine roughly the
// given time after it was last fed.
func (d Driver) TimeoutFor(reset time.Duration) time.Duration {
	if d.countsTwice {
		reset /= 2
	}
	return max(reset.Truncate(time.Second), time.Second)
}

// Delay returns how long after the given timeout has expired the watchdog may take to reset the
// machine.
func (d Driver) Delay(timeout time.Duration) time.Duration {
	if d.countsTwice {
		return timeout + d.tick
	}
	return d.tick
}
