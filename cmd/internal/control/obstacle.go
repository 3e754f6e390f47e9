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
	attribute := func(name string) string {
		value := make([]byte, 8192)
		n, _ := unix.Getxattr(path, state.XattrPrefix+name, value) // an older daemon tells nothing
		return string(value[:max(n, 0)])
	}
	isUnanswered = isUnanswered && strings.Trim(attribute("holders"), "0") == ""
	for _, f := range ParseLines(attribute("obstacles")) {
		if f.Key == "lock-delay" {
			return "it is in a lock delay after the failure of a host"
		}
		text, _ := os.ReadFile(m.Control("hosts", f.Value)) // a container may lack it
		if state := ParseLines(string(text)).Get("state"); isUnanswered || state != "alive" && state != "" {
			return "the host " + output.Printable(f.Value) + " has it and does not answer; it passes on when the session of that host ends"
		}
	}
	if isUnanswered {
		return NoAnswer
	}
	return ""
}
