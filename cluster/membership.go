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

// Membership is recorded in two places: the Raft configuration, and the host list in the replicated
// state, which also has names and addresses. A new host is added to the list first, and then to the
// configuration as a nonvoter. A removed host is likewise deleted from the list first. So if a host
// is still in the configuration after its removal was applied, any leader must finish removing it.
// From format level 3 on, the configuration contains only voters and spares (spares.go), and the
// other hosts are only on the list.
//
// Only the leader changes the membership, one change at a time (startMemberChange).

// membership changes the cluster's membership while this host is the leader. It admits hosts
// (join_admission.go), promotes and demotes voters (voter_change.go), chooses spares (spares.go)
// and removes hosts (member_removal.go).
type membership struct {
	*localHost
	replica           *replica
	roster            *roster
	placement         *placement
	probation         *probation
	leadershipManager *leadershipManager
	forwardStreams    *streamSet

	memberChange chan struct{} // semaphore of capacity 1, held during a membership change
}

// startMemberChange acquires the exclusive right to change the membership, waiting for any change
// in progress. It fails unless this host is the leader. The caller must call done afterwards.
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

// registerHost adds h to the host list in the state, or updates its record, and waits until the
// change is applied.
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
		return fmt.Errorf("cannot add host %s to the host list: its name is taken, or the list is full", h.Name)
	}
	if listed && was.Address != h.Address {
		m.log.Info("a host has a new address", "host", h.Name, "was", was.Address, "address", h.Address)
	}
	return nil
}

// addNonvoter adds a host to the Raft configuration as a nonvoter, unless it is already there.
//
// Addresses in the configuration are never updated, because raft reads them without locking. The
// AddressBook tracks the current ones instead. A new host's address may therefore match a stale one
// in the configuration. Raft rejects duplicates, so such a host is given a placeholder address.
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

// placeholderAddress returns a unique address that never resolves.
func placeholderAddress(id raft.ServerID) raft.ServerAddress {
	return raft.ServerAddress(string(id) + ".invalid:0")
}

// removeFromRaft removes a host from the Raft configuration, if it is there.
func (m *membership) removeFromRaft(ctx context.Context, id raft.ServerID) error {
	done, err := m.startMemberChange(ctx)
	if err != nil {
		return err
	}
	defer done()
	return m.removeFromRaftLocked(id)
}

// removeFromRaftLocked removes a host from the Raft configuration, if it is there. The caller must
// have called startMemberChange.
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

// explainChangeError converts a raft error from a membership change. If the error means that this
// host is no longer the leader, the result matches replication.ErrNoLeader.
func explainChangeError(err error) error {
	if errors.Is(err, raft.ErrNotLeader) || errors.Is(err, raft.ErrLeadershipLost) ||
		errors.Is(err, raft.ErrLeadershipTransferInProgress) {
		return fmt.Errorf("%w (%w)", replication.ErrNoLeader, err)
	}
	return err
}
