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

// maxLagForVote is how many entries a host may be behind when it gets a vote. From then on commits
// may wait for it.
const maxLagForVote = 256

// promote gives a host a vote, if it has caught up and its log is on disk.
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
	m.log.Info("gave a host a vote", "host", st.Name)
	if !h.Durable {
		h.Durable = true
		return m.registerHost(h)
	}
	return nil
}

// minLeadership is how long a host leads before it gives up its own vote. The previous leader may
// have transferred the leadership in order to leave the cluster. Without this wait, it would get
// the leadership back before it has asked to be removed.
const minLeadership = 2 * time.Second

// demote takes the vote of a host, if the other live voters are a quorum.
func (m *membership) demote(ctx context.Context, id raft.ServerID) error {
	if string(id) == m.id() { // the next leader takes its vote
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
		m.log.Warn("removed the vote of a host that is down", "host", m.roster.nameOf(id))
	} else {
		m.log.Info("removed the vote of a host", "host", m.roster.nameOf(id))
	}
	return nil
}

// demoteLocked takes the vote of another host, if it has one. The caller has begun a change of the
// members.
func (m *membership) demoteLocked(id raft.ServerID) error {
	isAlive := func(voter raft.ServerID) bool {
		return string(voter) == m.id() || m.roster.hostState(string(voter)) == StateAlive
	}
	if err := checkQuorumWithout(id, m.roster.voters(), isAlive); err != nil ||
		!slices.Contains(m.roster.voters(), id) {
		return err
	}
	others := slices.DeleteFunc(m.roster.voters(), func(voter raft.ServerID) bool { return voter == id || string(voter) == m.id() })
	// gossip needs seconds, and knows nothing of disks
	if !m.replica.raft.AwaitWriters((len(others)+1)/2, others, writerTimeout) {
		return m.explainMissingWriters(fmt.Errorf("%w: too few of the %d remaining voters store entries", replication.ErrQuorum, len(others)+1))
	}
	return explainChangeError(m.replica.raft.Await(m.replica.raft.DemoteVoter(id, 0, 0)))
}

// writerTimeout is the time within which a host must store an entry before the voters change.
const writerTimeout = 2 * time.Second

// explainMissingWriters returns err, unless the end of the leadership is the reason.
func (m *membership) explainMissingWriters(err error) error {
	if m.replica.raft.State() != raft.Leader {
		return replication.ErrNoLeader
	}
	return err
}

// checkQuorumWithout returns an error if the live voters would be no quorum without a host.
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
