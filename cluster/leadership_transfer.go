package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// transferTimeout limits how long a leadership transfer may take. If the transfer fails during
// shutdown, the other voters hold a normal election once they notice that this host is gone.
const transferTimeout = time.Second

// transferLeadership hands leadership to another voter if this host is the leader. Before a
// shutdown, this spares the other voters from having to detect the leader's absence.
func (k *leadershipManager) transferLeadership() {
	if k.replica.raft.State() != raft.Leader {
		return
	}
	candidates := k.listCandidates()
	if len(candidates) == 0 {
		return
	}
	// Choose a witness or a host with a full disk only if no other voter can take over.
	voters := slices.DeleteFunc(k.roster.servingVoters(), k.isDisputed)
	if len(voters) > 0 && k.roster.hasWitnessOrFullDisk() &&
		k.replica.raft.LeadershipTransferToServer(transferTimeout, voters...) == nil {
		return
	}
	// Failure is routine here, because the other host is often shutting down too.
	if err := k.replica.raft.LeadershipTransferToServer(transferTimeout, candidates...); err != nil {
		k.log.Info("no other host could be made the leader", "err", err)
	}
}

// listCandidates returns the other voters to which this host may transfer the leadership.
func (k *leadershipManager) listCandidates() (candidates []raft.ServerID) {
	for _, id := range k.roster.voters() {
		if string(id) != k.id() && !k.isDisputed(id) {
			candidates = append(candidates, id)
		}
	}
	return candidates
}

// yieldTo transfers leadership to one of the given voters, and reports whether it succeeded. A
// transfer blocks all proposals, so yieldTo first checks that one of these voters is able to store
// entries. The reason is used only in log messages.
func (k *leadershipManager) yieldTo(voters []raft.ServerID, reason string) bool {
	voters = slices.DeleteFunc(slices.Clone(voters), k.isDisputed)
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

// sleepWhileLeading sleeps for the given duration. It returns false early if the node stops, or if
// l, this host's current period as the leader, ends.
func (k *leadershipManager) sleepWhileLeading(l *leadership, pause time.Duration) bool {
	select {
	case <-time.After(pause):
		return true
	case <-l.done:
	case <-k.stop:
	}
	return false
}
