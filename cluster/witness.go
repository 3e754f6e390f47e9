package cluster

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

// A witness is a voter on a small machine that serves no programs. It must be able to become the
// leader, because it may be the only live voter that has all committed entries. It transfers
// leadership as soon as another voter has caught up.

// yieldAsWitness keeps trying to transfer leadership to a voter that is not a witness. It returns
// when this host stops being the leader.
func (k *leadershipManager) yieldAsWitness(l *leadership) {
	for k.sleepWhileLeading(l, minLeadership) {
		k.yieldTo(k.roster.servingVoters(), "it is a witness")
	}
}

// servingVoters returns the other live voters, excluding witnesses (see Config.Witness). It also
// omits voters with a full disk, unless that would leave none.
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

// hasWitnessOrFullDisk reports whether any other host is a witness or has a full disk. Such a host
// is a poor target for a leadership transfer, because it would only pass leadership on.
func (r *roster) hasWitnessOrFullDisk() bool {
	return slices.ContainsFunc(r.otherHosts(), func(m gossip.HostDescription) bool { return m.Witness || m.DiskFull })
}
