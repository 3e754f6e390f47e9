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
func (k *leadershipManager) transferLeadership() {
	if k.replica.raft.State() != raft.Leader || len(k.roster.voters()) < 2 {
		return
	}
	// A witness or a host with a full disk gets the leadership only if no other voter takes it.
	if voters := k.roster.servingVoters(); len(voters) > 0 && k.roster.hasWitnessOrFullDisk() &&
		k.replica.raft.LeadershipTransferToServer(transferTimeout, voters...) == nil {
		return
	}
	// often the other host is stopping too
	if err := k.replica.raft.LeadershipTransfer(transferTimeout); err != nil {
		k.log.Info("no other host could be made the leader", "err", err)
	}
}

// yieldTo makes one of some voters the leader, and reports whether it has. A transfer holds all
// proposals back, so it begins only if it can succeed. reason is for the log.
func (k *leadershipManager) yieldTo(voters []raft.ServerID, reason string) bool {
	if len(voters) == 0 || !k.replica.raft.AwaitWriters(1, voters, writerTimeout) {
		return false
	}
	if err := k.replica.raft.LeadershipTransferToServer(transferTimeout, voters...); err != nil {
		k.rateLog.Warn("yield", "this host cannot transfer the leadership yet", "reason", reason, "err", err)
		return false
	}
	k.log.Info("this host has transferred the leadership", "reason", reason)
	return true
}

// sleepWhileLeading waits for a time, and reports whether the leadership has lasted that long.
func (k *leadershipManager) sleepWhileLeading(l *leadership, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return true
	case <-l.done:
	case <-k.stop:
	}
	return false
}
