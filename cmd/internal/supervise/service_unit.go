package supervise

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"time"
)

// unitQueryTimeout limits the wait for systemctl.
const unitQueryTimeout = 5 * time.Second

// unitAcceptsHelpers reports whether this process's unit is known to have NotifyAccess=all.
func unitAcceptsHelpers() bool {
	cgroups, _ := os.ReadFile("/proc/self/cgroup") // on error, there is no unit
	unit, isUserUnit := findUnit(string(cgroups))
	if unit == "" {
		return false
	}
	scope := "--system"
	if isUserUnit {
		scope = "--user"
	}

	ctx, cancel := context.WithTimeout(context.Background(), unitQueryTimeout)
	defer cancel()
	query := exec.CommandContext(ctx, "systemctl", scope, "show", "--value", "--property=NotifyAccess", "--", unit)
	query.Env = append(os.Environ(), notifyVariable+"=") // or systemctl would report its own exit code
	access, err := query.Output()
	return err == nil && string(access) == "all\n"
}

// findUnit returns the innermost service in the text of /proc/PID/cgroup, or "" if there is none.
func findUnit(cgroups string) (unit string, isUserUnit bool) {
	for line := range strings.Lines(cgroups) {
		_, rest, _ := strings.Cut(strings.TrimSpace(line), ":")
		controllers, path, _ := strings.Cut(rest, ":")
		if controllers != "" && controllers != "name=systemd" {
			continue
		}
		for name := range strings.SplitSeq(path, "/") {
			if strings.HasSuffix(name, ".service") {
				isUserUnit = strings.HasPrefix(unit, "user@")
				unit = name
			}
		}
		if unit != "" {
			break
		}
	}
	return unit, isUserUnit
}
