package daemon

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/systemd"
	"github.com/lockfs/lockfs/fs/mountinfo"
)

// isService reports whether this daemon and the runs after it are the main process of one service.
// Each container is a service of its own.
func (d *daemon) isService() bool {
	return systemd.IsListening() && d.o.TakeOver != settings.TakeOverIfRunning
}

// notifyManager reports the state to the service manager. A failure is logged only.
func (d *daemon) notifyManager(state string) {
	if err := systemd.Notify(state); err != nil {
		d.log.Warn("cannot notify the service manager", "err", err)
	}
}

// successorState returns the message that makes another process the main process. It turns the
// watchdog off for a version that does not feed it.
func successorState(pid int, feedsWatchdog bool) string {
	if watchdogTimeout() > 0 && !feedsWatchdog {
		return fmt.Sprintf("MAINPID=%d\nWATCHDOG_USEC=0", pid)
	}
	return fmt.Sprintf("MAINPID=%d", pid)
}

// watchdogTimeout returns WatchdogSec of the service, or 0 if it has none. It ignores WATCHDOG_PID,
// which names the first run for all later ones.
func watchdogTimeout() time.Duration {
	micros, err := strconv.ParseUint(os.Getenv("WATCHDOG_USEC"), 10, 52)
	if err != nil || !systemd.IsListening() {
		return 0
	}
	return time.Duration(micros) * time.Microsecond
}

// statusInterval is how often the daemon looks whether its status for the service manager is true.
const statusInterval = 2 * time.Second

// reportToManager keeps the status of the service up to date until stop is called. It also says
// that the daemon is alive, as long as it is healthy. Each such message turns the watchdog on: see
// successorState.
func (d *daemon) reportToManager() (stop func()) {
	if !systemd.IsListening() {
		return func() {}
	}
	timeout, interval := watchdogTimeout(), statusInterval
	if timeout > 0 {
		interval = min(interval, timeout/4)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var reporting sync.WaitGroup
	reporting.Go(func() {
		for tick, said := time.Tick(interval), d.servingStatus(); ; {
			if err := d.Healthy(); err != nil && timeout > 0 {
				d.log.Error("the daemon is unhealthy; the service manager will kill it", "err", err)
			} else if timeout > 0 && !d.handoverSource.IsCommitted() {
				d.notifyManager(fmt.Sprintf("WATCHDOG=1\nWATCHDOG_USEC=%d", timeout.Microseconds()))
			}
			select {
			case <-tick:
			case <-ctx.Done():
				return
			}
			status := d.servingStatus()
			if err := d.Ready(); err != nil {
				status = "not ready: " + err.Error()
			}
			if status != said && !d.handoverSource.IsCommitted() {
				said = status
				d.notifyManager("STATUS=" + status)
			}
		}
	})
	return func() { cancel(); reporting.Wait() }
}

// servingStatus returns the status of a daemon that is ready.
func (d *daemon) servingStatus() string {
	if d.o.Witness {
		return "a witness: it votes, and mounts nothing"
	}
	return "serving"
}

// isInOtherCgroup reports whether a process is known to be outside the control groups of this one,
// and so outside its service.
func isInOtherCgroup(pid int) bool {
	own, ownErr := os.ReadFile("/proc/self/cgroup")
	other, otherErr := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return ownErr == nil && otherErr == nil && !bytes.Equal(own, other)
}

// checkManagerSeesMounts returns an error if the service manager, which is the parent, does not
// have the mounts of this daemon. Then no other service has them either.
func (d *daemon) checkManagerSeesMounts() error {
	if !systemd.IsListening() {
		return nil
	}
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", os.Getppid()))
	if err != nil {
		return nil // the manager is outside this container, or hidden
	}
	seen := mountinfo.Parse(string(text))
	for _, m := range d.recordedMounts {
		if !slices.ContainsFunc(seen, func(s mountinfo.Mount) bool { return s.Dev == m.Dev }) {
			return &exit.Error{Op: "mount", Path: m.Path, Code: exit.NoInput,
				What: "the service has a mount namespace of its own, so no other program would see the mount",
				Do:   "remove PrivateTmp, PrivateMounts, ProtectSystem, ProtectHome and similar settings from its unit"}
		}
	}
	return nil
}
