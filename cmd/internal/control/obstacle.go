package control

import (
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/state"
)

// NoAnswer is the obstacle if no other one is known.
const NoAnswer = "the cluster has not answered in time"

// Obstacle says what keeps a lock from being granted although no process may hold it: a lock delay,
// or a host that does not answer. It returns "" if there is nothing of the kind. isUnanswered says
// that a try has just run out of time, which shows such a host sooner than gossip does.
func (m Mount) Obstacle(path string, isUnanswered bool) string {
	isUnanswered = isUnanswered && strings.Trim(computedAttribute(path, "holders"), "0") == ""
	for _, f := range ParseLines(computedAttribute(path, "obstacles")) {
		if f.Key == "lock-delay" {
			return "it is in a lock delay after the failure of a host"
		}
		text, _ := os.ReadFile(m.Control("hosts", f.Value)) // a container may lack it
		if state := ParseLines(string(text)).Get("state"); isUnanswered || state != "alive" && state != "" {
			return describeSilentHost(f.Value)
		}
	}
	if isUnanswered {
		return NoAnswer
	}
	return ""
}

// ProbeObstacle is Obstacle, but it also asks the hosts that have the lock cached, because gossip
// takes seconds to notice a failure. It may wait for a second.
func (m Mount) ProbeObstacle(path string) string {
	if obstacle := m.Obstacle(path, false); obstacle != "" {
		return obstacle
	}
	if host := computedAttribute(path, "silent"); host != "" {
		return describeSilentHost(host)
	}
	return ""
}

func describeSilentHost(name string) string {
	return "the host " + output.Printable(name) + " holds it and does not answer; the lock is released when that host's session expires"
}

// computedAttribute returns an attribute user.lockfs.NAME, or "" if the daemon does not know it.
func computedAttribute(path, name string) string {
	value := make([]byte, 8192)
	n, _ := unix.Getxattr(path, state.XattrPrefix+name, value)
	return string(value[:max(n, 0)])
}
