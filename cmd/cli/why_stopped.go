package cli

import (
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/process"
)

// A stoppedHolder is a holder on this host that is stopped, or that has stopped descendants, such
// as the command of `lockfs run`.
type stoppedHolder struct {
	Host      string           `json:"host"`
	PID       int              `json:"pid"`
	Processes []stoppedProcess `json:"processes"` // parents first
}

type stoppedProcess struct {
	PID    int    `json:"pid"`
	Name   string `json:"comm"`
	Tracer int    `json:"tracer,omitempty"`
}

// findStoppedHolders inspects the processes of those locks that are held on this host. It finds
// nothing unless a PID means the same to us as to the daemon.
func (r lockReport) findStoppedHolders(locks []control.Lock) (holders []stoppedHolder) {
	// Without contact, a fence may have stopped the holder, and then nobody must resume it.
	if len(locks) == 0 || r.staleReason != "" {
		return nil
	}
	status, _ := r.mount.Status("why") // on error, no namespace matches
	if namespace := kill.PIDNamespace(); namespace == "" || namespace != status.Get("process-namespace") {
		return nil
	}

	for _, l := range locks {
		if l.Host != status.Get("host") {
			continue
		}
		if stopped := findStoppedProcesses(l); len(stopped) > 0 {
			holders = append(holders, stoppedHolder{Host: l.Host, PID: l.PID, Processes: stopped})
		}
	}
	return holders
}

func findStoppedProcesses(l control.Lock) (stopped []stoppedProcess) {
	holder, err := kill.Open(l.PID)
	if err != nil {
		return nil // it has exited, or we may not see it
	}
	defer holder.Close()

	// A lock can outlive the process that requested it. If the process with that PID is younger
	// than the lock, it may be an unrelated one.
	info, err := process.ReadInfo(uint32(l.PID))
	bootTime := time.Now().Add(-boottime.Now())
	if err != nil || bootTime.Add(info.Started).After(l.Since) {
		return nil
	}

	for _, p := range kill.FindStopped(holder) {
		stopped = append(stopped, stoppedProcess(p))
	}
	return stopped
}

// print names the topmost stopped process, and says how to resume them all.
func (h stoppedHolder) print(w io.Writer) {
	first, host := h.Processes[0], output.Printable(h.Host)
	who := fmt.Sprintf("%s:%d", host, h.PID)
	if first.PID != h.PID {
		who = fmt.Sprintf("%s:%d (%s), which runs under %s,", host, first.PID, output.Printable(first.Name), who)
	}
	if first.Tracer != 0 {
		fmt.Fprintf(w, "%s is stopped by a debugger (pid %d); continue it there, or detach the debugger\n", who, first.Tracer)
		return
	}

	var pids []string
	for _, p := range h.Processes {
		if p.Tracer == 0 {
			pids = append(pids, strconv.Itoa(p.PID))
		}
	}
	fmt.Fprintf(w, "%s is stopped; resume it with fg after Ctrl-Z, or else with kill -CONT %s\n", who, strings.Join(pids, " "))
}
