package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/replication"
)

// maxLagForVote is how many entries a host may lag behind and still be promoted. Once it is a
// voter, commits may have to wait for it.
const maxLagForVote = 256

// promote makes a host a voter, provided that it has caught up and has moved its log to disk.
func (m *membership) promote(ctx context.Context, id raft.ServerID) error {
	index := m.replica.stateIndex()
	c, err := m.roster.connect(ctx, string(id))
	if err != nil {
		return err
	}
	defer c.Close()
	client := clusterpb.NewClusterClient(c)

	st, err := client.Status(ctx, &clusterpb.StatusRequest{})
	if err != nil {
		return err
	}
	if st.Applied == 0 || st.Applied+maxLagForVote < index {
		return fmt.Errorf("host %s has applied entry %d of %d", st.Name, st.Applied, index)
	}

	// The log must be on disk before the promotion, because a voter's acknowledgements count toward
	// commits.
	p, err := client.Prepare(ctx, &clusterpb.PrepareRequest{Host: string(id)})
	switch {
	case err != nil:
		return err
	case p.Error != nil:
		return fmt.Errorf("host %s: %s", st.Name, printable(p.Error.Text))
	case !p.Durable:
		return fmt.Errorf("host %s does not keep its log on disk", st.Name)
	}

	done, err := m.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := m.addSpareLocked(id); err != nil {
		return err
	}
	s, configured := m.roster.configuredServer(id)
	h, listed := m.replica.view().Host(string(id))
	if !configured || !listed {
		return fmt.Errorf("host %s is no longer a member", st.Name)
	}

	if !m.replica.raft.AwaitWriters(1, []raft.ServerID{id}, writerTimeout) {
		return m.explainMissingWriters(fmt.Errorf("host %s does not store entries", st.Name))
	}
	if err := m.replica.raft.Await(m.replica.raft.AddVoter(id, s.Address, 0, 0)); err != nil {
		return explainChangeError(err)
	}
	m.log.Info("promoted a host to voter", "host", st.Name)

	if !h.Durable {
		h.Durable = true
		return m.registerHost(h)
	}
	return nil
}

// minLeadership is how long a new leader waits before it passes leadership on because it should not
// be a voter, or because it is a witness. The previous leader may have stepped down in order to
// leave the cluster. It needs time to ask for its removal, or leadership could pass straight back
// to it.
const minLeadership = 2 * time.Second

// demote turns a voter into a nonvoter, provided that the remaining live voters form a quorum. If
// the voter is this host, it transfers leadership instead.
func (m *membership) demote(ctx context.Context, id raft.ServerID) error {
	if string(id) == m.id() { // the next leader will demote this host
		if l, _ := m.replica.leadership.get(); l != nil && time.Since(l.startedAt) >= minLeadership {
			m.leadershipManager.transferLeadership()
		}
		return nil
	}

	done, err := m.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	if err := m.demoteLocked(id); err != nil {
		return err
	}

	if m.roster.isGone(id) {
		m.log.Warn("demoted a voter that is down", "host", m.roster.nameOf(id))
	} else {
		m.log.Info("demoted a voter", "host", m.roster.nameOf(id))
	}
	return nil
}

// demoteLocked demotes another host if it is a voter. The caller must have called
// startMemberChange.
func (m *membership) demoteLocked(id raft.ServerID) error {
	isAlive := func(voter raft.ServerID) bool {
		return string(voter) == m.id() || m.roster.hostState(string(voter)) == StateAlive
	}
	if err := checkQuorumWithout(id, m.roster.voters(), isAlive); err != nil ||
		!slices.Contains(m.roster.voters(), id) {
		return err
	}

	others := slices.DeleteFunc(m.roster.voters(), func(voter raft.ServerID) bool { return voter == id || string(voter) == m.id() })
	// Gossip lags by seconds and knows nothing about disks, so also verify that enough of the
	// remaining voters really store entries.
	if !m.replica.raft.AwaitWriters((len(others)+1)/2, others, writerTimeout) {
		return m.explainMissingWriters(fmt.Errorf("%w: too few of the %d remaining voters store entries", replication.ErrQuorum, len(others)+1))
	}
	return explainChangeError(m.replica.raft.Await(m.replica.raft.DemoteVoter(id, 0, 0)))
}

// writerTimeout is how long the leader waits for followers to store an empty entry, which proves
// that their disks work. If they take longer, it abandons the change of voters or the leadership
// transfer.
const writerTimeout = 2 * time.Second

// explainMissingWriters chooses the error to report after AwaitWriters has found that too few
// followers are storing entries. It returns replication.ErrNoLeader if this host has lost
// leadership, and err otherwise.
func (m *membership) explainMissingWriters(err error) error {
	if m.replica.raft.State() != raft.Leader {
		return replication.ErrNoLeader
	}
	return err
}

// checkQuorumWithout returns replication.ErrQuorum if removing the given voter would leave the
// cluster without a majority of live voters.
func checkQuorumWithout(id raft.ServerID, voters []raft.ServerID, isAlive func(raft.ServerID) bool) error {
	if !slices.Contains(voters, id) {
		return nil
	}
	remaining, alive := len(voters)-1, 0
	for _, voter := range voters {
		if voter != id && isAlive(voter) {
			alive++
		}
	}
	if alive < remaining/2+1 {
		return fmt.Errorf("%w: only %d of the %d remaining voters are alive", replication.ErrQuorum, alive, remaining)
	}
	return nil
}
