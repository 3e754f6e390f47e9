package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// The format level says what the log and the snapshots of a cluster may contain
// (state.NewestLevel). It lets hosts with programs of several versions be in one cluster:
//
//   - A new cluster has the newest level from its beginning (raiseNewCluster).
//   - The leader raises the level of an older cluster, by an entry. It does so one hour after the
//     last host began to run a program that reads the next level, or when an operator asks for it
//     (Node.Upgrade). Until then every host may go back to its older program.
//   - The leader first asks every member which levels its program reads. One member that does not
//     answer, or reads less, is enough to keep the level.
//   - From then on the leader admits no host whose program reads less.
//   - A host records the level in its data directory before it uses it
//     (storage.Directory.RaiseFormat), so that an older program refuses the directory at once.

// FormatLevel is the format level of the cluster, with what decides on the next one.
type FormatLevel struct {
	Level uint32 `json:"format-level"`
	Next  uint32 `json:"next-level"` // 0: no member reads a higher level
	// Obstacle names the members that keep the cluster from the next level, and says what to do.
	// Empty: there are none.
	Obstacle string `json:"obstacle"`
	// Wait is the time in seconds after which the leader raises the level, if there is no obstacle.
	// 0: not known, or at once.
	Wait  float64       `json:"wait"`
	Hosts []HostProgram `json:"hosts"` // all members, ordered by name
}

// HostProgram is the program that a member runs.
type HostProgram struct {
	Host string `json:"host"` // its name, or its ID if the cluster knows no name
	// if the host does not answer, the version that it had when it was admitted
	Version string `json:"version"`
	// the newest format level that the program reads; 0: the host does not answer
	Reads uint32 `json:"reads"`
	// Running is the time in seconds since this run of the program began. 0: not known.
	Running float64 `json:"running"`
}

// newFormatLevel returns the level with the programs of all members.
func newFormatLevel(level uint32, hosts []HostProgram) FormatLevel {
	f := FormatLevel{Level: level, Hosts: hosts}
	for _, h := range hosts {
		if h.Reads > level {
			f.Next = level + 1
		}
	}
	if f.Next != 0 { // past several levels, if every member reads them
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

// maxListedHosts is the number of hosts that listHosts names.
const maxListedHosts = 16

func listHosts(hosts []string) string {
	if more := len(hosts) - maxListedHosts; more > 0 {
		hosts = append(hosts[:maxListedHosts:maxListedHosts], fmt.Sprintf("%d more", more))
	}
	return strings.Join(hosts, ", ")
}

// blockerError returns Obstacle as an error.
func (f *FormatLevel) blockerError() error {
	return fmt.Errorf("the cluster stays at format level %d, as not all hosts read level %d: %s", f.Level, f.Next, f.Obstacle)
}
