package cluster

import (
	"time"

	"github.com/hashicorp/raft"
)

// transferTimeout is the time within which another voter becomes the leader. If it does not, the
// voters notice that this host is gone.
const transferTimeout = time.Second

// transferLeadership makes another voter the leader if this host leads. So the others need not
// notice first that it is gone.
func (k *leadershipKeeper) transferLeadership() {
	if k.replica.raft.State() != raft.Leader || len(k.roster.voters()) < 2 {
		return
	}
	// A witness would hand the leadership on once more. It gets it if no other voter takes it.
	if voters := k.roster.servingVoters(); len(voters) > 0 && k.roster.hasWitness() &&
		k.replica.raft.LeadershipTransferToServer(transferTimeout, voters...) == nil {
		return
	}
	// often the other host is stopping too
	if err := k.replica.raft.LeadershipTransfer(transferTimeout); err != nil {
		k.log.Info("no other host could be made the leader", "err", err)
	}
}
