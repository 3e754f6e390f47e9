package watchdog

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// maxTimeout is the longest timeout that Check requests from a device.
const maxTimeout = 10 * time.Minute

// Check verifies that a watchdog is usable for fencing: it must be inactive, be stoppable, and keep
// running when its process dies. Check returns the shortest supported timeout that is at least as
// long as the requested one. If there is no such timeout, it returns the device's current one. It
// briefly starts the device.
func Check(path string, wanted time.Duration) (timeout time.Duration, err error) {
	dir, err := findSysfs(path)
	if err != nil {
		return 0, err
	}
	if err := checkSysfs(dir); err != nil {
		return 0, err
	}

	d, err := Open(path)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, d.Stop()) }()
	if !d.hasMagicClose() {
		return 0, errors.New("its driver does not support magic close, so killing the guard would stop it; use another driver")
	}

	for ask := wanted; ask <= maxTimeout; ask += time.Second {
		if timeout, err = d.SetTimeout(ask); err != nil || timeout == ask {
			break
		}
	}
	return timeout, err
}

// HasReset reports whether, according to its driver, the watchdog caused the last reboot. Many
// drivers never report this. HasReset does not open the device.
func HasReset(path string) bool {
	dir, err := findSysfs(path)
	if err != nil {
		return false
	}
	status, _ := strconv.Atoi(readAttribute(dir, "bootstatus"))
	return status&unix.WDIOF_CARDRESET != 0
}

// findSysfs returns the sysfs directory of the watchdog device at path.
func findSysfs(path string) (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil {
		return "", fmt.Errorf("%w; load the driver of the machine's watchdog, or softdog", err)
	}
	if st.Mode&unix.S_IFMT != unix.S_IFCHR {
		return "", errors.New("it is not a device; use one such as /dev/watchdog0")
	}
	dir := fmt.Sprintf("/sys/dev/char/%d:%d", unix.Major(st.Rdev), unix.Minor(st.Rdev))
	// /dev/watchdog (10:130) is an alias for the first watchdog, watchdog0, unless a legacy driver
	// provides it.
	const first = "/sys/class/watchdog/watchdog0"
	if st.Rdev == unix.Mkdev(10, 130) && parentDevice(dir) == parentDevice(first) {
		return first, nil
	}
	return dir, nil
}

// parentDevice returns the sysfs path of the hardware behind a device, or "" if there is none.
func parentDevice(dir string) string {
	parent, _ := filepath.EvalSymlinks(dir + "/device")
	return parent
}

// checkSysfs returns an error if the watchdog is already in use, or if it cannot be stopped. Call
// it before opening the device, because opening starts the watchdog.
func checkSysfs(dir string) error {
	switch nowayout := readAttribute(dir, "nowayout"); {
	case nowayout == "":
		return errors.New("/sys/class/watchdog does not list it as a watchdog that can be stopped; use a device that is listed there")
	case nowayout != "0":
		return errors.New("its driver has nowayout, so it could never be stopped; load the driver with nowayout=0")
	case readAttribute(dir, "state") != "inactive":
		return ErrBusy
	}
	return nil
}

// readAttribute returns the value of a sysfs attribute, or "" if it is missing.
func readAttribute(dir, name string) string {
	text, _ := os.ReadFile(filepath.Join(dir, name))
	return strings.TrimSpace(string(text))
}
