package control

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/state"
)

// NoResponseReason is the obstacle if no other one is known.
const NoResponseReason = "the cluster has not answered in time"

// DescribeBlocker says what keeps a lock from being granted although no process may hold it: a lock delay,
// or a host that does not answer. It returns "" if there is nothing of the kind. isUnanswered says
// that a try-lock has just timed out. That also happens when it loses a race with a healthy host, so
// Obstacle then asks the other hosts, as ProbeObstacle does.
func (m Mount) DescribeBlocker(path string, isUnanswered bool) string {
	if isUnanswered && strings.Trim(computedAttribute(path, "holders"), "0") == "" {
		if obstacle := m.ProbeBlocker(path); obstacle != "" || isInUse(path) {
			return obstacle
		}
		return NoResponseReason
	}
	for _, f := range ParseLines(computedAttribute(path, "obstacles")) {
		if f.Key == "lock-delay" {
			return "it is in a lock delay after the failure of a host"
		}
		text, _ := os.ReadFile(m.ControlPath("hosts", f.Value)) // a container may lack it
		if state := ParseLines(string(text)).Get("state"); state != "alive" && state != "" {
			return describeUnresponsiveHost(f.Value)
		}
	}
	return ""
}

// isInUse reports whether another host has the lock of path, or any lock at or below it is listed.
func isInUse(path string) bool {
	if computedAttribute(path, "obstacles") != "" {
		return true
	}
	m, rel, err := Locate("run", path)
	if err != nil {
		return false
	}
	held, _ := os.ReadDir(m.ControlPath("held", rel)) // a container may lack it
	return len(held) > 0
}

// ProbeBlocker is Obstacle, but it also asks the hosts that have the lock cached, because gossip
// takes seconds to notice a failure. It may wait for a second.
func (m Mount) ProbeBlocker(path string) string {
	if obstacle := m.DescribeBlocker(path, false); obstacle != "" {
		return obstacle
	}
	if host := computedAttribute(path, "silent"); host != "" {
		return describeUnresponsiveHost(host)
	}
	return ""
}

func describeUnresponsiveHost(name string) string {
	return "the host " + output.Printable(name) + " holds it and does not answer; the lock is released when that host's session expires"
}

// computedAttribute returns an attribute user.lockfs.NAME, or "" if the daemon does not know it.
func computedAttribute(path, name string) string {
	value := make([]byte, 8192)
	n, _ := unix.Getxattr(path, state.XattrPrefix+name, value)
	return string(value[:max(n, 0)])
}
