package fence

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/cmd/internal/fence/watchdog"
	"github.com/lockfs/lockfs/fs/mountinfo"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// LogOnly is a Config.Watchdog value that never resets the machine. Instead, the guard logs when a
// real watchdog would have done so.
const LogOnly = "log"

var (
	errContainer  = errors.New("the guard would die with the container of the daemon; run the daemon on the machine itself")
	errOtherProc  = errors.New("/proc does not belong to the daemon's PID namespace; mount the one that does")
	errNoWatchdog = errors.New("it has no watchdog; start its daemon with --watchdog DEVICE")
)

// checkCanFence returns an error if a guard started by this daemon could not be relied on to kill
// holders.
func checkCanFence() error {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return errOtherProc
	}
	if os.Getpid() == 1 || isInOwnContainer() {
		return errContainer
	}
	return nil
}

// isInOwnContainer reports whether this process has both a different root directory and different
// cgroups than PID 1, as in a container that shares the machine's PID namespace. Stopping such a
// container kills everything in its cgroup, including the guard, while holders outside it keep
// running.
func isInOwnContainer() bool {
	own, ownErr := os.ReadFile("/proc/self/cgroup")
	first, firstErr := os.ReadFile("/proc/1/cgroup")
	if ownErr != nil || firstErr != nil {
		return false
	}
	return !bytes.Equal(own, first) && findRoot(os.Getpid()) != findRoot(1)
}

// findRoot identifies a process's root directory as "device:path". It returns "" if the root is
// unknown.
func findRoot(pid int) (root string) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid)) // readable by any user
	for _, m := range mountinfo.Parse(string(text)) {
		if m.Point == "/" {
			root = fmt.Sprintf("%d:%s", m.Dev, m.Root)
		}
	}
	return root
}

// Check implements lockd.Guard.
func (c *Client) Check(f lockd.FencedHolder) error {
	if err := c.checkFenceSupported(f.Fence); err != nil {
		return err
	}
	if f.PID == 1 {
		return errors.New("the guard never kills PID 1; let a child of it take the lock")
	}
	if uid := os.Geteuid(); uid != 0 && uint32(uid) != f.UID {
		return fmt.Errorf("its daemon runs as user %d and cannot kill the processes of user %d", uid, f.UID)
	}
	return nil
}

// checkFenceSupported returns an error if this host cannot currently grant locks that have the
// given fence.
func (c *Client) checkFenceSupported(fence state.Fence) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.unsupportedErr != nil || fence != state.FenceReset:
		return c.unsupportedErr
	case c.config.Watchdog == "":
		return errNoWatchdog
	case c.isDisarmed:
		return guard.ErrDisarmed
	}
	return nil
}

// ReadMaintenance checks on disk whether the watchdog is disarmed for maintenance, and updates the
// client accordingly. Call it after guard.SetMaintenance.
func (c *Client) ReadMaintenance() {
	isDisarmed := guard.IsDisarmed(c.config.DataDir)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isDisarmed = isDisarmed
}

// watchdog returns the watchdog settings to send to the guard. The caller must hold c.mu.
func (c *Client) watchdog() *guard.Watchdog {
	if c.config.Watchdog == LogOnly {
		return &guard.Watchdog{Timeout: c.watchdogTimeout}
	}
	return &guard.Watchdog{Device: c.config.Watchdog, Timeout: c.watchdogTimeout, Delay: c.resetDelay}
}

// maxWatchdogTimeout caps the watchdog timeout when the session TTL is long. A killed holder is
// given one timeout to die before the machine is reset, so the longer the timeout, the earlier
// holders must be killed.
const maxWatchdogTimeout = 10 * time.Second

// CheckWatchdog verifies that the configured watchdog, if any, is usable with the given session
// TTL, and chooses its timeout. It must be called before Start. An error that wraps
// watchdog.ErrBusy may be temporary.
func (c *Client) CheckWatchdog(sessionTTL time.Duration) error {
	if c.config.Watchdog == "" {
		return nil
	}
	if c.unsupportedErr != nil {
		return c.unsupportedErr
	}

	timeout := min(sessionTTL/4, maxWatchdogTimeout)
	var delay time.Duration
	if c.config.Watchdog != LogOnly {
		driver := watchdog.FindDriver(c.config.Watchdog)
		var err error
		if timeout, err = c.checkDevice(driver.TimeoutFor(timeout)); err != nil {
			return err
		}
		delay = driver.Delay(timeout)
	}
	if timeout > sessionTTL/4 {
		return fmt.Errorf("its timeout of %v is more than a quarter of the session of %v; pass --session-ttl %v or more", timeout, sessionTTL, 4*timeout)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.watchdogTimeout, c.resetDelay = timeout, delay
	return nil
}

// checkDevice asks the guard to check the watchdog device, and returns the device's timeout. Only
// one process at a time can open the device, and the guard may already have it open on behalf of a
// running daemon. The guard must therefore do the check.
func (c *Client) checkDevice(wanted time.Duration) (timeout time.Duration, err error) {
	var a guard.Response
	for range 3 { // retry, because a guard that is exiting does not respond
		conn, connectErr := guard.Connect(c.config.DataDir, c.config.LogFormat)
		if connectErr != nil {
			return 0, connectErr
		}
		if a, err = guard.Call(conn, guard.Request{Check: &guard.WatchdogCheck{Device: c.config.Watchdog, Wanted: wanted}}); err == nil {
			break
		}
	}

	switch {
	case err != nil:
		return 0, err
	case a.IsBusy:
		return 0, fmt.Errorf("%w, for another program or for a guard that was killed; if systemd has it, turn RuntimeWatchdogSec off "+
			"in /etc/systemd/system.conf, or use another device", watchdog.ErrBusy)
	case a.Refused != "":
		return 0, errors.New(a.Refused)
	}
	return a.Timeout, nil
}
