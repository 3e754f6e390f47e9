// Package watchdog controls a Linux watchdog device, which resets the machine unless it is fed
// within its timeout.
//
//	Open ──► running ──┬─ Feed ────► running, for one timeout
//	                   ├─ Abandon ─► running, for one timeout; process exit does the same
//	                   └─ Stop ────► stopped
//
// Opening a device starts it. [Check] therefore reads sysfs first, and opens the device only if it
// can be stopped again.
package watchdog

import (
	"errors"
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// ErrBusy means that another program is already using the watchdog.
var ErrBusy = errors.New("it is already running")

// A Device is an open, and therefore running, watchdog.
type Device struct{ fd int }

// Open opens a watchdog device. Opening starts the watchdog, or feeds it if it is already running.
// The device must have passed Check.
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

// SetTimeout requests a timeout, in whole seconds, and returns the timeout that the device actually
// uses. This also feeds the device. It disables the pretimeout, which would panic a healthy kernel
// shortly before the timeout.
func (d *Device) SetTimeout(wanted time.Duration) (time.Duration, error) {
	// Ignore errors: only the values that are read back matter.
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

// Feed restarts the timeout.
func (d *Device) Feed() error {
	_, err := unix.Write(d.fd, []byte{0})
	return err
}

// Abandon closes the device without stopping the watchdog. The kernel restarts the countdown one
// last time, and the machine is reset when the countdown expires.
func (d *Device) Abandon() { unix.Close(d.fd) }

// Stop disables the watchdog by writing the magic character 'V', and closes it.
func (d *Device) Stop() error {
	_, err := unix.Write(d.fd, []byte{'V'})
	return errors.Join(err, unix.Close(d.fd))
}

// hasMagicClose reports whether the driver supports "magic close". With that feature, closing the
// device stops the watchdog only if a 'V' was written first. The watchdog therefore keeps running
// if the process that opened it is killed.
func (d *Device) hasMagicClose() bool {
	var info unix.WatchdogInfo
	_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(d.fd), unix.WDIOC_GETSUPPORT, uintptr(unsafe.Pointer(&info)))
	return errno == 0 && info.Options&unix.WDIOF_MAGICCLOSE != 0
}
