// This file names the processes that the default fence terminates: beforehand for `lockfs why`, and
// afterwards for `lockfs revoke`.

package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// findVictims returns the hosts that would terminate a process if the resource's own locks were lost,
// and those that do not tell.
func (r resource) findVictims() []control.HostVictims {
	hosts := control.FindVictims(r.mount.PathInMount(r.path))
	return slices.DeleteFunc(hosts, func(h control.HostVictims) bool {
		return len(h.Processes)+h.Omitted == 0 && !h.IsTerminating && !h.Time.IsZero()
	})
}

// listVictims names those of a host's processes that have lost their lock already, or the others.
func listVictims(h control.HostVictims, isLost bool) string {
	var names []string
	for _, p := range h.Processes {
		if p.IsLost == isLost {
			names = append(names, fmt.Sprintf("%s:%d (%s)", h.Host, p.PID, p.Name))
		}
	}
	list := strings.Join(names[:min(len(names), maxNamedHolders)], ", ")
	if len(names) > maxNamedHolders {
		list += fmt.Sprintf(" and %d more", len(names)-maxNamedHolders+h.Omitted)
	}
	return output.Printable(list)
}

func printVictims(w io.Writer, hosts []control.HostVictims) {
	for _, h := range hosts {
		if list := listVictims(h, false); list != "" {
			fmt.Fprintf(w, "losing the lock would terminate %s\n", list)
		}
		if list := listVictims(h, true); list != "" {
			fmt.Fprintf(w, "the next holder starts after the termination of %s\n", list)
		}
	}
}

// expectVictims is findVictims before a revocation. For a host that does not tell its time, it uses ours.
func (r resource) expectVictims() []control.HostVictims {
	began := time.Now()
	hosts := r.findVictims()
	for i := range hosts {
		if hosts[i].Time.IsZero() {
			hosts[i].Time = began
		}
	}
	return hosts
}

// terminationInterval is the delay between two looks at a termination that is in progress.
const terminationInterval = 100 * time.Millisecond

// reportTerminations waits until the default fence has finished with the locks that were revoked, and
// names its victims. The argument is the result of expectVictims.
func (r resource) reportTerminations(w io.Writer, expected []control.HostVictims) {
	if len(expected) == 0 {
		return
	}
	isTerminating := func(h control.HostVictims) bool { return h.IsTerminating }
	left := r.findVictims()
	for began := time.Now(); slices.ContainsFunc(left, isTerminating) && time.Since(began) < revokeTimeout; left = r.findVictims() {
		time.Sleep(terminationInterval)
	}

	path := "/" + r.path
	first := slices.MinFunc(expected, func(a, b control.HostVictims) int { return a.Time.Compare(b.Time) })
	lines, err := r.mount.History("revoke", first.Time, "/") // the holder may know the file by an earlier name
	if err == nil {
		var named []string // those that are hidden unless the path is named
		named, err = r.mount.History("revoke", first.Time, path)
		lines = append(lines, named...)
	}
	if err != nil {
		output.Linef(w, "lockfs: revoke %s: cannot tell who was terminated; see lockfs events --since", path)
	}
	isNamed := map[string]bool{}
	for _, line := range lines {
		at, notice, _ := strings.Cut(line, " ")
		kind, fields := control.ParseWords(notice)
		who := fields.Get("by")
		isOurs := func(h control.HostVictims) bool {
			wasExpected := slices.ContainsFunc(h.Processes, func(p control.Victim) bool { return who == fmt.Sprintf("%s:%d", h.Host, p.PID) })
			hasPath := strings.HasPrefix(who, h.Host+":") && fields.Get("path") == path
			return (wasExpected || hasPath) && !control.ParseTime(at).Before(h.Time)
		}
		if kind == "killed" && !isNamed[who] && slices.ContainsFunc(expected, isOurs) {
			isNamed[who] = true
			output.Linef(w, "lockfs: revoke %s: terminated %s (%s)", path, who, fields.Get("comm"))
		}
	}
	for _, h := range left {
		if list := listVictims(h, true); list != "" {
			output.Linef(w, "lockfs: revoke %s: the next holder starts after the termination of %s", path, list)
		}
	}
}
