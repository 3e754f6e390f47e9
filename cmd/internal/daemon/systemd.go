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

// isService reports whether this daemon and its successors all belong to one systemd service. That
// is not so with --take-over=if-running, where each daemon runs in its own container and therefore
// in its own service.
func (d *daemon) isService() bool {
	return systemd.IsListening() && d.o.TakeOver != settings.TakeOverIfRunning
}

// notifyManager sends a state change to the service manager. A failure is only logged.
func (d *daemon) notifyManager(state string) {
	if err := systemd.Notify(state); err != nil {
		d.log.Warn("cannot notify the service manager", "err", err)
	}
}

// announceSuccessor makes the given process the service's main process.
func (d *daemon) announceSuccessor(pid int) { d.notifyManager(fmt.Sprintf("MAINPID=%d", pid)) }

// watchdogTimeout returns the service's WatchdogSec, or 0 if it has none. It ignores WATCHDOG_PID,
// which still names the first daemon process after a reload.
func watchdogTimeout() time.Duration {
	micros, err := strconv.ParseUint(os.Getenv("WATCHDOG_USEC"), 10, 52)
	if err != nil || !systemd.IsListening() {
		return 0
	}
	return time.Duration(micros) * time.Microsecond
}

// statusInterval is how often the daemon checks whether the status shown by the service manager is
// out of date.
const statusInterval = 2 * time.Second

// reportToManager keeps the systemd service's status up to date until the returned function is
// called. It also feeds systemd's watchdog while the daemon is healthy.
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
				d.notifyManager("WATCHDOG=1")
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

// servingStatus returns the status line for a daemon that is ready.
func (d *daemon) servingStatus() string {
	if d.o.Witness {
		return "a witness: it votes, and mounts nothing"
	}
	return "serving"
}

// isInOtherCgroup reports whether the given process is known to be in a different cgroup than this
// daemon. If so, that process is not part of this daemon's systemd service.
func isInOtherCgroup(pid int) bool {
	own, ownErr := os.ReadFile("/proc/self/cgroup")
	other, otherErr := os.ReadFile(fmt.Sprintf("/proc/%d/cgroup", pid))
	return ownErr == nil && otherErr == nil && !bytes.Equal(own, other)
}

// checkManagerSeesMounts returns an error if this daemon's mounts are not visible to its parent,
// the service manager. In that case no other service can see them either.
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
