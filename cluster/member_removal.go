package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// removeMember removes a host from the cluster in three steps: it demotes the host, deletes it from
// the host list in the state, and removes it from the Raft configuration. The host stops
// permanently once it is off the list. Demoting it first ensures that no later election depends on
// its vote. removeMember is idempotent. The from argument is the ID of the requesting host.
func (m *membership) removeMember(ctx context.Context, from string, req *clusterpb.LeaveRequest) *clusterpb.LeaveAnswer {
	refuse := func(err error) *clusterpb.LeaveAnswer {
		return &clusterpb.LeaveAnswer{Error: replication.EncodeError(err), Leader: string(m.replica.leader().Address)}
	}
	done, err := m.startMemberChange(ctx)
	if err != nil {
		return refuse(err)
	}
	defer done()

	id, err := m.findHostToRemove(from, req)
	if err != nil {
		return refuse(err)
	}
	if id == "" {
		return &clusterpb.LeaveAnswer{} // it is not a member
	}

	if err := m.removeLocked(&statepb.RemoveHost{Id: string(id)}); err != nil {
		return refuse(err)
	}
	return &clusterpb.LeaveAnswer{}
}

// removeLocked demotes a host, deletes it from the host list, and removes it from the Raft
// configuration. The caller must have called startMemberChange.
func (m *membership) removeLocked(op *statepb.RemoveHost) error {
	if err := m.demoteLocked(raft.ServerID(op.Id)); err != nil {
		return err
	}
	if _, listed := m.replica.view().Host(op.Id); listed {
		if err := m.replica.proposeAndWait(&statepb.Command{Op: &statepb.Command_RemoveHost{RemoveHost: op}}); err != nil {
			return err
		}
	}
	return m.removeFromRaftLocked(raft.ServerID(op.Id))
}

// findHostToRemove returns the ID of the host that req names, or "" if it is no longer a member. It
// returns an error if the host must not be removed.
func (m *membership) findHostToRemove(from string, req *clusterpb.LeaveRequest) (raft.ServerID, error) {
	id := req.Host
	if id == "" {
		id = m.roster.idOf(req.Name)
	}
	isMember := m.roster.isMember(id)
	switch {
	case !req.Operator && from != id:
		return "", errors.New("a host can only ask to leave on its own behalf")
	case !isMember && req.Host == "":
		return "", &kindError{replication.ErrUnknownHost, fmt.Sprintf("no host of the cluster has the name %q; see lockfs hosts",
			printable(req.Name))}
	case !isMember: // the request has an ID, so the host used to be a member
		// If this host has been deposed, the named host may be a member under the new leader.
		if err := m.replica.raft.VerifyLeader(); err != nil {
			return "", explainChangeError(err)
		}
		return "", nil
	case id == m.id() && req.Operator:
		return "", &kindError{replication.ErrAlive, "it is the leader, and alive: use lockfs leave on the host itself"}
	case req.Operator && !req.Force && !m.roster.isGone(raft.ServerID(id)):
		return "", &kindError{replication.ErrAlive, "it seems to be alive (" + string(m.roster.hostState(id)) +
			"): use lockfs leave on the host itself, stop it and wait " +
			"until its session has ended, or remove it with --force"}
	}
	return raft.ServerID(id), nil
}
