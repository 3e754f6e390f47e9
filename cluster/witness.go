package cluster

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

// A witness is a voter on a small machine that serves no programs. It must be able to lead, since
// it may be the only living voter that has all committed entries. It hands the leadership on as
// soon as another voter has them too.

// yieldAsWitness makes a voter that is no witness the leader. It returns when the leadership is
// over.
func (k *leadershipManager) yieldAsWitness(l *leadership) {
	for k.sleepWhileLeading(l, minLeadership) {
		k.yieldTo(k.roster.servingVoters(), "it is a witness")
	}
}

// servingVoters returns the other voters that are no witnesses and seem to be alive. It leaves out
// those with a full disk, unless all have one.
func (r *roster) servingVoters() (list []raft.ServerID) {
	census := r.takeCensus()
	for _, id := range r.voters() {
		if string(id) != r.id() && census.hostState(string(id)) == StateAlive &&
			!census.isWitness(string(id)) {
			list = append(list, id)
		}
	}
	if withRoom := slices.DeleteFunc(slices.Clone(list), census.hasFullDisk); len(withRoom) > 0 {
		return withRoom
	}
	return list
}

// hasWitnessOrFullDisk reports whether another host would hand the leadership on if it got it.
func (r *roster) hasWitnessOrFullDisk() bool {
	return slices.ContainsFunc(r.otherHosts(), func(m gossip.Member) bool { return m.Witness || m.DiskFull })
}
