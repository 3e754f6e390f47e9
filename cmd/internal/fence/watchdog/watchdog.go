// Package watchdog drives a watchdog device of Linux. The device resets the machine unless it is
// fed within its timeout.
//
//	Open ──► running ──┬─ Feed ────► running, for one timeout
//	                   ├─ Abandon ─► running, for one timeout; the end of the process does the same
//	                   └─ Stop ────► stopped
//
// To open a device starts it. So [Check] reads sysfs first, and opens only a device that can be
// stopped again.
package watchdog

import (
	"errors"
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ErrBusy says that a device is running for another program.
var ErrBusy = errors.New("it is already running")

// A Device is an open watchdog, which is running.
type Device struct{ fd int }

// Open starts or feeds a device that has passed Check.
func Open(path string) (*Device, error) {
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_CLOEXEC, 0)
	if errors.Is(err, unix.EBUSY) {
		return nil, ErrBusy
	}
	if err != nil {
		return nil, err
	}
	return &Device{fd}, nil
}

// SetTimeout asks for a timeout of whole seconds, and returns the one that the device has then. It
// feeds the device. It turns the pretimeout off, which would panic a healthy kernel so many seconds
// before the timeout.
func (d *Device) SetTimeout(wanted time.Duration) (time.Duration, error) {
	// the timeout that is read back counts
	_ = unix.IoctlSetPointerInt(d.fd, unix.WDIOC_SETTIMEOUT, int(wanted/time.Second))
	_ = unix.IoctlSetPointerInt(d.fd, unix.WDIOC_SETPRETIMEOUT, 0)
	if kept, err := unix.IoctlGetUint32(d.fd, unix.WDIOC_GETPRETIMEOUT); err == nil && kept != 0 {
		return 0, fmt.Errorf("it keeps a pretimeout of %d s, which may panic a healthy machine; load its driver without one", kept)
	}
	seconds, err := unix.IoctlGetUint32(d.fd, unix.WDIOC_GETTIMEOUT)
	if err != nil {
		return 0, fmt.Errorf("read its timeout: %w", err)
	}
	return time.Duration(seconds) * time.Second, nil
}

// Feed begins the timeout anew.
func (d *Device) Feed() error {
	_, err := unix.Write(d.fd, []byte{0})
	return err
}

// Abandon closes the device and leaves it running. The kernel feeds it once more.
func (d *Device) Abandon() { unix.Close(d.fd) }

// Stop stops the device by the magic character, and closes it.
func (d *Device) Stop() error {
	_, err := unix.Write(d.fd, []byte{'V'})
	return errors.Join(err, unix.Close(d.fd))
}

// hasMagicClose reports whether the device goes on running when its process is killed.
func (d *Device) hasMagicClose() bool {
	var info unix.WatchdogInfo
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(d.fd), unix.WDIOC_GETSUPPORT, uintptr(unsafe.Pointer(&info)))
	return errno == 0 && info.Options&unix.WDIOF_MAGICCLOSE != 0
}
