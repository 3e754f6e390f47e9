package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/gossip"
)

// A witness is a voter on a small machine that serves no programs. It must be able to lead, since it
// may be the only living voter that has all committed entries. It hands the leadership on as soon as
// another voter has them too.

// yieldAsWitness makes a voter that is no witness the leader. It returns when the leadership is over.
func (n *Node) yieldAsWitness(l *leadership) {
	for {
		select {
		case <-time.After(minLeadership):
		case <-l.over:
			return
		case <-n.stop:
			return
		}
		// A transfer holds all proposals back, so it begins only if it can succeed.
		if voters := n.servingVoters(); len(voters) > 0 && n.raft.AwaitWriters(1, voters, writerTimeout) {
			if err := n.raft.LeadershipTransferToServer(transferTimeout, voters...); err != nil {
				n.rateLog.Warn("witness", "this witness cannot hand the leadership on yet", "err", err)
			}
		}
	}
}

// servingVoters returns the other voters that are no witnesses and seem to be alive.
func (n *Node) servingVoters() (list []raft.ServerID) {
	census := n.takeCensus()
	for _, id := range n.voters() {
		if string(id) != n.id() && census.hostState(string(id)) == StateAlive && !census.isWitness(string(id)) {
			list = append(list, id)
		}
	}
	return list
}

// isWitness reports whether a host is a witness, as far as gossip knows.
func (c *census) isWitness(id string) bool {
	if id == c.node.id() {
		return c.node.config.Witness
	}
	return c.members[id].Witness
}

// hasWitness reports whether another host is a witness.
func (n *Node) hasWitness() bool {
	return slices.ContainsFunc(n.otherHosts(), func(m gossip.Member) bool { return m.Witness })
}
