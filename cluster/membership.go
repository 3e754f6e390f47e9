package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The members of a cluster are in two places: raft's configuration, and the list of hosts in the
// state, which has their names and addresses. A new host is put on the list first and into the
// configuration second, without a vote. A removed host is taken off the list first and out of the
// configuration second. So if a host is in the configuration and its removal was applied, any
// leader must take it out there. From format level 3 on, the configuration has only voters and
// spares (spares.go). The other hosts are on the list alone.
//
// Only the leader changes the members, one at a time (beginMemberChange).

// membership changes the members while this host leads. It admits hosts (join_admission.go), gives
// and takes votes (voter_change.go), chooses spares (spares.go) and removes hosts
// (member_removal.go).
type membership struct {
	*localHost
	replica           *replica
	roster            *roster
	placement         *placement
	leadershipManager *leadershipManager
	forwardStreams    *streamSet

	memberChange chan struct{} // capacity 1: has a value during a change of the members
}

// startMemberChange begins a change of the members. There is one at a time, and only while this
// host leads. The caller must call done at its end.
func (m *membership) startMemberChange(ctx context.Context) (done func(), err error) {
	if _, err := m.replica.awaitLeadership(ctx); err != nil {
		return nil, fmt.Errorf("%w: this host is not the leader", replication.ErrNoLeader)
	}
	select {
	case m.memberChange <- struct{}{}:
		return func() { <-m.memberChange }, nil
	case <-m.stop:
		return nil, replication.ErrClosed
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// registerHost puts a host on the list in the state, or changes its entry there. It returns when that
// is applied.
func (m *membership) registerHost(h state.Host) error {
	was, listed := m.replica.view().Host(h.ID)
	if listed && was == h {
		return nil
	}
	err := m.replica.proposeAndWait(&statepb.Command{Op: &statepb.Command_SetHost{SetHost: &statepb.SetHost{
		Id: h.ID, Name: h.Name, Address: h.Address, Gossip: h.Gossip, Version: h.Version,
		Durable: h.Durable, Transient: h.Transient,
	}}})
	if err != nil {
		return err
	}
	if now, exists := m.replica.view().Host(h.ID); !exists || now != h {
		return fmt.Errorf("host %s cannot be put on the list of hosts: its name is taken, or the list is full", h.Name)
	}
	if listed && was.Address != h.Address {
		m.log.Info("a host has a new address", "host", h.Name, "was", was.Address, "address", h.Address)
	}
	return nil
}

// addNonvoter puts a host into raft's configuration without a vote, unless it is there.
//
// The address that raft gets never changes afterwards, since raft reads it without its lock while
// it replicates; the AddressBook knows newer ones. raft accepts no two hosts at one address. So a
// host that comes to the former address of another one gets a placeholder.
func (m *membership) addNonvoter(id raft.ServerID, address raft.ServerAddress) error {
	if _, is := m.roster.configuredServer(id); is {
		return nil
	}
	label := address
	if slices.ContainsFunc(m.roster.book.Configured(), func(s raft.Server) bool { return s.Address == address }) {
		label = placeholderAddress(id)
	}
	return explainChangeError(m.replica.raft.Await(m.replica.raft.AddNonvoter(id, label, 0, 0)))
}

// placeholderAddress returns an address that leads to no host.
func placeholderAddress(id raft.ServerID) raft.ServerAddress {
	return raft.ServerAddress(string(id) + ".invalid:0")
}

// removeFromRaft takes a host out of raft's configuration.
func (m *membership) removeFromRaft(ctx context.Context, id raft.ServerID) error {
	done, err := m.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	return m.removeFromRaftLocked(id)
}

// removeFromRaftLocked is removeFromRaft for a caller that has begun a change of the members.
func (m *membership) removeFromRaftLocked(id raft.ServerID) error {
	if _, configured := m.roster.configuredServer(id); !configured {
		return nil
	}
	if err := m.replica.raft.Await(m.replica.raft.RemoveServer(id, 0, 0)); err != nil {
		return explainChangeError(err)
	}
	m.log.Info("removed a host from the cluster", "host", id)
	return nil
}

// explainChangeError adds replication.ErrNoLeader to an error of raft if the leadership has ended.
func explainChangeError(err error) error {
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost) ||
		errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		return fmt.Errorf("%w (%w)", replication.ErrNoLeader, err)
	}
	return err
}
