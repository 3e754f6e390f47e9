package control

import (
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/state"
)

// NoResponseReason is the explanation for a timeout when no more specific cause is known.
const NoResponseReason = "the cluster has not answered in time"

// DescribeBlocker explains why a lock cannot be granted when the cause is a lock delay or an
// unresponsive host. Either can block a lock that no process holds. It returns "" if neither
// applies, and may block for a second.
//
// Set hasTimedOut if the caller's non-blocking request has just timed out. A timeout does not prove
// that a host has failed, because the request may have lost a race with a healthy host.
// DescribeBlocker therefore checks the other hosts with ProbeBlocker.
func (m Mount) DescribeBlocker(path string, hasTimedOut bool) string {
	if hasTimedOut && strings.Trim(computedAttribute(path, "holders"), "0") == "" {
		if reason := m.ProbeBlocker(path); reason != "" || isInUse(path) {
			return reason
		}
		return NoResponseReason
	}

	for _, f := range ParseLines(computedAttribute(path, "obstacles")) {
		if f.Key == "lock-delay" {
			return "it is in a lock delay after the failure of a host"
		}
		text, _ := os.ReadFile(m.ControlPath("hosts", f.Value)) // may be missing in a container
		if state := ParseLines(string(text)).Get("state"); state != "alive" && state != "" {
			// Gossip takes seconds to spread the news that a host has joined or returned.
			return describeSilentHolder(path)
		}
	}
	return ""
}

// isInUse reports whether there is any sign of a lock on path. That is the case if the daemon
// reports that an EX request would wait for another host or a lock delay, or if .lockfs/held lists
// a lock at or below path. The members below it do not count.
func isInUse(path string) bool {
	if computedAttribute(path, "obstacles") != "" {
		return true
	}
	m, rel, err := Locate("run", path)
	if err != nil {
		return false
	}
	held, _ := m.Held(rel) // may be missing in a container
	return slices.ContainsFunc(held, func(l Lock) bool { return !l.IsMember() || l.Path == "/"+rel })
}

// ProbeBlocker is like DescribeBlocker, but also checks that the hosts that have the lock cached
// still respond. It contacts them directly, because gossip takes seconds to detect a failure. It
// may block for a second.
func (m Mount) ProbeBlocker(path string) string {
	if obstacle := m.DescribeBlocker(path, false); obstacle != "" {
		return obstacle
	}
	return describeSilentHolder(path)
}

// FindSilentHost returns a host that does not respond, and has the lock on path or a place in its
// queue. It returns "" if there is none, and may block for a second.
func FindSilentHost(path string) string {
	if host := computedAttribute(path, "silent"); host != "" {
		return host
	}
	return computedAttribute(path, "silent-waiter")
}

// FenceRefusal returns why this host could not fence the caller as a holder of path, or "".
func FenceRefusal(path string) string {
	_, reason, _ := strings.Cut(computedAttribute(path, "fencing"), " refused: ")
	return reason
}

// CheckFenceReach returns an error if this host could not stop the caller as an exclusive holder of
// path. It is for a command that leaves its lock to other processes. The daemon would grant that lock,
// because it takes a process that uses the ioctls for a listener.
func CheckFenceReach(op, name, path string) error {
	reason := FenceRefusal(path)
	if reason == "" {
		return nil
	}
	return &exit.Error{Op: op, Path: name, What: "no lock granted: " + reason, Do: "see lockfs help fencing", Code: exit.Refused}
}

// describeSilentHolder contacts the hosts whose locks are in the way of path, and describes the first
// that does not respond. It returns "" if all do.
func describeSilentHolder(path string) string {
	name := computedAttribute(path, "silent")
	if name == "" {
		return ""
	}
	return "the host " + output.Printable(name) + " holds it and does not answer; the lock is released when that host's session expires"
}

// computedAttribute returns the extended attribute user.lockfs.NAME, or "" if it cannot be read.
func computedAttribute(path, name string) string {
	value := make([]byte, 64<<10)
	n, _ := unix.Getxattr(path, state.XattrPrefix+name, value)
	return string(value[:max(n, 0)])
}
