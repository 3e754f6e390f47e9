package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/gossip"
)

// A witness is a voter on a small machine that serves no programs. It must be able to lead, since
// it may be the only living voter that has all committed entries. It hands the leadership on as
// soon as another voter has them too.

// yieldAsWitness makes a voter that is no witness the leader. It returns when the leadership is
// over.
func (k *leadershipKeeper) yieldAsWitness(l *leadership) {
	for {
		select {
		case <-time.After(minLeadership):
		case <-l.over:
			return
		case <-k.stop:
			return
		}
		// A transfer holds all proposals back, so it begins only if it can succeed.
		if voters := k.roster.servingVoters(); len(voters) > 0 &&
			k.replica.raft.AwaitWriters(1, voters, writerTimeout) {
			if err := k.replica.raft.LeadershipTransferToServer(transferTimeout, voters...); err != nil {
				k.rateLog.Warn("witness", "this witness cannot hand the leadership on yet", "err", err)
			}
		}
	}
}

// servingVoters returns the other voters that are no witnesses and seem to be alive.
func (r *roster) servingVoters() (list []raft.ServerID) {
	census := r.takeCensus()
	for _, id := range r.voters() {
		if string(id) != r.id() && census.hostState(string(id)) == StateAlive &&
			!census.isWitness(string(id)) {
			list = append(list, id)
		}
	}
	return list
}

// hasWitness reports whether another host is a witness.
func (r *roster) hasWitness() bool {
	return slices.ContainsFunc(r.otherHosts(), func(m gossip.Member) bool { return m.Witness })
}
