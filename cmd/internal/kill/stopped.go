package kill

import (
	"os"
	"strconv"
	"strings"
	"time"
)

// A StoppedProcess is a process that does not run until somebody resumes it.
type StoppedProcess struct {
	PID    int
	Name   string // the command name, which may contain arbitrary bytes
	Tracer int    // the debugger that keeps it stopped, or 0 if a signal has stopped it
}

// tracerPause is how long a traced process must stand still to count as stopped. strace(1) stops it
// too, but only for a moment at each system call.
const tracerPause = 50 * time.Millisecond

// FindStopped returns those of a process and its descendants that are stopped, parents first. It
// sends them no signal.
func FindStopped(root *Process) (stopped []StoppedProcess) {
	tree := Tree{Roots: []*Process{root}}
	defer tree.Close()
	tree.walk(func(p *Process) {
		status := p.status()
		found := StoppedProcess{PID: p.PID, Name: status.text("Name")}
		switch status.state() {
		case 'T':
			stopped = append(stopped, found)
		case 't':
			found.Tracer = status.number("TracerPid")
			time.Sleep(tracerPause)
			const switches = "voluntary_ctxt_switches"
			if later := p.status(); later.state() == 't' && later.text(switches) == status.text(switches) && found.Tracer != 0 {
				stopped = append(stopped, found)
			}
		}
	}, nil)
	return stopped
}

// PIDNamespace returns the number of the caller's PID namespace, as in "4026531836". It returns
// "" if /proc is missing, or shows the PIDs of another namespace.
func PIDNamespace() string {
	self, err := OpenSelf()
	if err != nil {
		return ""
	}
	defer self.Close()
	// NSpid has one PID for each namespace, from that of /proc down to our own.
	if self.status().text("NSpid") != strconv.Itoa(os.Getpid()) {
		return ""
	}
	name, _ := os.Readlink("/proc/self/ns/pid") // "" on error
	return strings.TrimSuffix(strings.TrimPrefix(name, "pid:["), "]")
}
