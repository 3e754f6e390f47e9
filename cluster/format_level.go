package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// The format level limits what a cluster's log and snapshots may contain (state.NewestLevel), so
// that hosts running different versions of lockfs can share a cluster:
//
//   - A new cluster starts at the newest level (raiseNewCluster).
//   - The leader raises the level of an older cluster with a log entry. It does so one hour after
//     the last host started running a version that supports the next level, or when an operator
//     asks (Node.Upgrade). Until then, any host can be downgraded.
//   - The leader first asks every member which levels it supports. A single member that does not
//     respond, or lacks support, blocks the upgrade. The exception is a cluster whose level is too
//     low to serve any program; see oldest_level.go.
//   - After the upgrade, the leader admits no host that lacks support for the new level.
//   - A host records the level in its data directory before using it
//     (storage.Directory.RaiseFormat), so that an older version refuses the directory at startup.

// FormatLevel describes the cluster's format level, and whether it can be raised.
type FormatLevel struct {
	Level uint32 `json:"format-level"`
	Next  uint32 `json:"next-level"` // 0: no member supports a higher level
	// Obstacle explains which members block the upgrade to the next format level, and how to fix
	// that. It is empty if nothing blocks the upgrade.
	Obstacle string `json:"obstacle"`
	// Wait is the number of seconds until the leader raises the level, if nothing blocks the
	// upgrade. Zero means that the time is unknown, or that the upgrade is already due.
	Wait  float64       `json:"wait"`
	Hosts []HostProgram `json:"hosts"` // all members, ordered by name
}

// HostProgram describes the version of lockfs that a member runs.
type HostProgram struct {
	Host string `json:"host"` // its name, or its ID if the cluster knows no name
	// Version is the version that the host reports or, if it does not respond, the version that it
	// had when it was admitted.
	Version string `json:"version"`
	// Reads is the newest format level that the host can read. It is 0 if the host did not respond.
	Reads uint32 `json:"reads"`
	// Running is the uptime of the host's daemon process in seconds, or 0 if unknown.
	Running float64 `json:"running"`
}

// newFormatLevel builds a FormatLevel from the current level and the versions that the members run.
// It determines the next level, and which members prevent the upgrade to it.
func newFormatLevel(level uint32, hosts []HostProgram) FormatLevel {
	f := FormatLevel{Level: level, Hosts: hosts}
	for _, h := range hosts {
		if h.Reads > level {
			f.Next = level + 1
		}
	}
	if f.Next != 0 { // skip levels if every member supports a higher one
		f.Next = max(f.Next, slices.MinFunc(hosts, func(a, b HostProgram) int { return cmp.Compare(a.Reads, b.Reads) }).Reads)
	}
	slices.SortFunc(f.Hosts, func(a, b HostProgram) int { return cmp.Compare(a.Host, b.Host) })
	f.Obstacle = f.describeBlockers()
	return f
}

func (f *FormatLevel) describeBlockers() string {
	var older, silent, all []string
	for _, h := range f.Hosts {
		switch {
		case f.Next == 0, h.Reads >= f.Next:
		case h.Reads == 0:
			silent = append(silent, h.Host)
		default:
			older = append(older, h.Host)
		}
	}
	if len(older) > 0 {
		all = append(all, "an older version of lockfs runs on "+listHosts(older)+": install a newer one there")
	}
	if len(silent) > 0 {
		all = append(all, "no answer from "+listHosts(silent)+": start it, or remove it with lockfs leave NAME")
	}
	return strings.Join(all, "; ")
}

// maxListedHosts is the maximum number of hosts that listHosts names before it abbreviates.
const maxListedHosts = 16

func listHosts(hosts []string) string {
	if more := len(hosts) - maxListedHosts; more > 0 {
		hosts = append(hosts[:maxListedHosts:maxListedHosts], fmt.Sprintf("%d more", more))
	}
	return strings.Join(hosts, ", ")
}

// blockerError returns an error that explains which hosts prevent the upgrade to the next format
// level.
func (f *FormatLevel) blockerError() error {
	return fmt.Errorf("the cluster stays at format level %d, as not all hosts read level %d: %s", f.Level, f.Next, f.Obstacle)
}
