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

// LogOnly is the watchdog that resets nothing: the guard logs when a device would have.
const LogOnly = "log"

var (
	errContainer  = errors.New("the guard would die with the container of the daemon; run the daemon on the machine itself")
	errOtherProc  = errors.New("/proc does not belong to the daemon's PID namespace; mount the one that does")
	errNoWatchdog = errors.New("it has no watchdog; start its daemon with --watchdog DEVICE")
)

// checkCanFence returns why no guard of this daemon could keep its promise, or nil.
func checkCanFence() error {
	if self, _ := os.Readlink("/proc/self"); self != strconv.Itoa(os.Getpid()) {
		return errOtherProc
	}
	if os.Getpid() == 1 || isInOwnContainer() {
		return errContainer
	}
	return nil
}

// isInOwnContainer reports whether this process has another root directory and other cgroups than
// PID 1, as in a container with the PID namespace of the machine. At the end of such a container
// all processes of its cgroup are killed, and the holders outside it go on.
func isInOwnContainer() bool {
	own, ownErr := os.ReadFile("/proc/self/cgroup")
	first, firstErr := os.ReadFile("/proc/1/cgroup")
	return ownErr == nil && firstErr == nil && !bytes.Equal(own, first) && findRoot(os.Getpid()) != findRoot(1)
}

// findRoot names the directory that is the root of a process, or returns "".
func findRoot(pid int) (root string) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", pid)) // any user may read it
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

// checkFenceSupported returns why this host grants no lock with a fence, or nil.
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

// ReadMaintenance notices a call of guard.SetMaintenance.
func (c *Client) ReadMaintenance() {
	isDisarmed := guard.IsDisarmed(c.config.DataDir)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isDisarmed = isDisarmed
}

// watchdog returns the settings of the watchdog for the guard. The caller holds the mutex.
func (c *Client) watchdog() *guard.Watchdog {
	if c.config.Watchdog == LogOnly {
		return &guard.Watchdog{Timeout: c.watchdogTimeout}
	}
	return &guard.Watchdog{Device: c.config.Watchdog, Timeout: c.watchdogTimeout, Delay: c.resetDelay}
}

// maxWatchdogTimeout is the timeout that is asked for if the session is long. A holder has that
// much time to die, and is killed that much earlier.
const maxWatchdogTimeout = 10 * time.Second

// CheckWatchdog returns an error unless the watchdog, if there is one, works with a session of this
// length. It must be called before Start. The error wraps watchdog.ErrBusy if it may pass.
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

// checkDevice leaves the check to the guard, which may have the device open for a running daemon.
func (c *Client) checkDevice(wanted time.Duration) (timeout time.Duration, err error) {
	var a guard.Response
	for range 3 { // a guard that was about to end does not answer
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
