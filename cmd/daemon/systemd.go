package daemon

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// hasManager reports whether a service manager listens for the state of this process.
func hasManager() bool { return os.Getenv("NOTIFY_SOCKET") != "" }

// isService reports whether this daemon and the runs after it are the main process of one service.
// Each container is a service of its own.
func (d *daemon) isService() bool { return hasManager() && d.o.TakeOver != takeOverIfRunning }

// sendToSystemd reports the state of this process to the service manager, as sd_notify(3) does.
// state is one or more lines such as READY=1. Without NOTIFY_SOCKET it does nothing.
func sendToSystemd(state string) error {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return nil
	}
	if strings.HasPrefix(name, "@") {
		name = "\x00" + name[1:] // abstract socket
	}
	conn, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		return err
	}
	defer conn.Close()
	_, err = conn.Write([]byte(state))
	return err
}

// notifyManager reports the state to the service manager. A failure is logged only.
func (d *daemon) notifyManager(state string) {
	if err := sendToSystemd(state); err != nil {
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
	if err != nil || !hasManager() {
		return 0
	}
	return time.Duration(micros) * time.Microsecond
}

// feedWatchdog tells the service manager that the daemon is alive, as long as it is healthy and
// until stop is called. Each message also turns the watchdog on: see successorState.
func (d *daemon) feedWatchdog() (stop func()) {
	timeout := watchdogTimeout()
	if timeout == 0 {
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var feeding sync.WaitGroup
	feeding.Go(func() {
		for tick := time.Tick(timeout / 4); ; {
			if err := d.Healthy(); err != nil {
				d.log.Error("the daemon does not work; the service manager will end it", "err", err)
			} else if !d.decided.Load() {
				d.notifyManager(fmt.Sprintf("WATCHDOG=1\nWATCHDOG_USEC=%d", timeout.Microseconds()))
			}
			select {
			case <-tick:
			case <-ctx.Done():
				return
			}
		}
	})
	return func() { cancel(); feeding.Wait() }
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
	if !hasManager() {
		return nil
	}
	seen, err := procfs.GetProcMounts(os.Getppid())
	if err != nil {
		return nil // the manager is outside this container, or hidden
	}
	for _, m := range d.recordedMounts {
		device := fmt.Sprintf("%d:%d", unix.Major(m.Dev), unix.Minor(m.Dev))
		if !slices.ContainsFunc(seen, func(s *procfs.MountInfo) bool { return s.MajorMinorVer == device }) {
			return &exit.Error{Op: "mount", Path: m.Path, Code: exit.NoInput,
				What: "the service has a mount namespace of its own, so no other program would see the mount",
				Do:   "remove PrivateTmp, PrivateMounts, ProtectSystem, ProtectHome and similar settings from its unit"}
		}
	}
	return nil
}
