package watchdog

import "time"

// A Driver says how late a kind of device resets the machine. The zero value resets at its timeout.
type Driver struct {
	countsTwice bool          // the first expiry only starts the timer again
	tick        time.Duration // the timer may be late by that much
}

// lateDrivers are the known ones that reset after their timeout, by their identity in sysfs.
var lateDrivers = map[string]Driver{
	// Linux halves the timeout only for the first version of Intel's TCO.
	"iTCO_wdt": {countsTwice: true, tick: 600 * time.Millisecond},
	// ACPI's table often describes that TCO, and the kernel cannot tell.
	"wdat_wdt": {countsTwice: true, tick: 600 * time.Millisecond},
}

// FindDriver returns the driver of a device. It does not open the device.
func FindDriver(path string) Driver {
	dir, err := findSysfs(path)
	if err != nil {
		return Driver{} // Check refuses the device
	}
	return lateDrivers[readAttribute(dir, "identity")]
}

// TimeoutFor returns the timeout to ask for, so that the reset comes after about the given time.
func (d Driver) TimeoutFor(reset time.Duration) time.Duration {
	if d.countsTwice {
		reset /= 2
	}
	return max(reset.Truncate(time.Second), time.Second)
}

// Delay returns how long after a timeout the reset may come.
func (d Driver) Delay(timeout time.Duration) time.Duration {
	if d.countsTwice {
		return timeout + d.tick
	}
	return d.tick
}
