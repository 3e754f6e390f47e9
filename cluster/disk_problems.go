package cluster

import (
	"slices"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/storage"
)

// diskProblem is a condition of one host's disk that can affect programs on all hosts. Each host
// therefore publishes it by gossip, and the others report it too.
type diskProblem struct {
	affectsSelf func(*roster) bool
	affectsHost func(gossip.HostDescription) bool

	// Log messages:
	ownWarning, otherWarning, recovery string
}

var fullDisk = diskProblem{
	affectsSelf: func(r *roster) bool { return r.space.full.Load() },
	affectsHost: func(m gossip.HostDescription) bool { return m.DiskFull },
	ownWarning: "the disk of the data directory is full: new files and larger values are refused here, and on all hosts while this one is the leader; " +
		"free some space",
	otherWarning: "the disk of another host is full: new files and larger values are refused there, and here if it is the leader",
	recovery:     "the disk of a host is no longer full",
}

var slowDisk = diskProblem{
	affectsSelf: func(r *roster) bool { return r.data.IsSlow() },
	affectsHost: func(m gossip.HostDescription) bool { return m.DiskSlow },
	ownWarning: "the disk of the data directory is slow: a sync took more than " + storage.SlowAppend.String() +
		", which delays locks and can make hosts lose them; move the data directory to a faster disk, or raise --session-ttl",
	otherWarning: "the disk of another host is slow, which can delay locks here too, and make this host lose them",
	recovery:     "the disk of a host has been fast for a minute",
}

// FullDisks returns the names of the hosts whose disks are known to be full. Programs on those
// hosts get ENOSPC. If the leader's disk is full, programs on every host get ENOSPC.
func (n *Node) FullDisks() []string { return fullDisk.affectedHosts(n.roster, n.roster.otherHosts()) }

// SlowDisks returns the names of the hosts whose disks are known to have been slow in the last
// minute. See storage.SlowAppend.
func (n *Node) SlowDisks() []string { return slowDisk.affectedHosts(n.roster, n.roster.otherHosts()) }

// affectedHosts returns the sorted names of the running hosts that have the problem.
func (p diskProblem) affectedHosts(r *roster, others []gossip.HostDescription) []string {
	var names []string
	if p.affectsSelf(r) {
		names = append(names, r.Name())
	}
	for _, m := range others {
		if p.affectsHost(m) && m.State == gossip.Alive {
			names = append(names, printable(m.Name))
		}
	}
	slices.Sort(names)
	return names
}

// diskReporter logs when a problem starts or ends on any host, and publishes the state of the local
// disk by gossip. Only the watchMembers goroutine uses it.
type diskReporter struct {
	roster   *roster
	problem  diskProblem
	reported []string // names of the hosts last reported to have the problem
}

func (r *diskReporter) report(others []gossip.HostDescription) {
	affected := r.problem.affectedHosts(r.roster, others)
	if slices.Equal(affected, r.reported) {
		return
	}

	own := r.roster.Name()
	for _, name := range affected {
		switch {
		case slices.Contains(r.reported, name):
		case name == own:
			r.roster.log.Warn(r.problem.ownWarning, "dir", r.roster.config.Dir)
		default:
			r.roster.log.Warn(r.problem.otherWarning, "host", name)
		}
	}

	for _, name := range r.reported {
		if !slices.Contains(affected, name) {
			r.roster.log.Info(r.problem.recovery, "host", name)
		}
	}

	if slices.Contains(affected, own) != slices.Contains(r.reported, own) {
		r.roster.updateGossip()
	}
	r.reported = affected
}
