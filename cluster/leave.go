package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/internal/voterchoice"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// errLastPermanentHost explains why a cluster's only non-transient host cannot leave it.
var errLastPermanentHost = errors.New("it is the only permanent host of its cluster")

// ErrDisputed explains why a host cannot leave while the remaining voters have another state.
var ErrDisputed = errors.New("no other voter shares this host's state, so none can take over; run lockfs snapshot save on each host; " +
	"then keep this host's state by removing the other with lockfs leave --force NAME, or keep the other's by restoring its snapshot")

// leaver asks the leader to remove this host or another one. The leader's side is in
// member_removal.go.
type leaver struct {
	*localHost
	replica           *replica
	roster            *roster
	membership        *membership
	leadershipManager *leadershipManager
}

// Leave permanently removes this host from its cluster, after passing its leadership and its vote
// to other hosts. Afterwards, the data directory can be used only with Config.Reset. The caller
// should close the host's session first, and must close the node afterwards.
//
// If Leave fails or ctx is done first, the host may or may not have left. It is safe to call Leave
// again.
func (n *Node) Leave(ctx context.Context) error {
	n.isLeaving.Store(true)
	if err := n.leaver.leave(ctx); err != nil {
		n.isLeaving.Store(false)
		return fmt.Errorf("lockfs: leave the cluster: %w", err)
	}
	return nil
}

// CheckLeave returns an error if the leader would currently refuse to let this host leave. Call it
// before closing the host's session, because a host that has closed its session and then cannot
// leave must be restarted. CheckLeave contacts the other hosts directly, since gossip takes seconds
// to detect a failure.
func (n *Node) CheckLeave() error { return n.leaver.checkLeave() }

func (l *leaver) checkLeave() error {
	self, voters := raft.ServerID(l.id()), l.roster.voters()
	if !slices.Equal(voters, []raft.ServerID{self}) {
		if slices.Contains(voters, self) && len(l.leadershipManager.listCandidates()) == 0 {
			return ErrDisputed
		}
		return checkQuorumWithout(self, voters, l.roster.probeHosts(voters))
	}

	var successors []raft.ServerID // one of these must be promoted before this host leaves
	for _, h := range l.listSuccessors() {
		if h.IsAlive && len(successors) < maxTargets {
			successors = append(successors, h.ID)
		}
	}
	if !slices.ContainsFunc(successors, l.roster.probeHosts(successors)) {
		return fmt.Errorf("%w: this host is the only voter, and no other non-transient host is responding", replication.ErrQuorum)
	}
	return nil
}

// listSuccessors returns the hosts that could replace this host as the only voter, best first.
// Transient hosts are excluded, because the cluster would be lost when such a host is discarded.
func (l *leaver) listSuccessors() []voterchoice.Candidate {
	census := l.roster.takeCensus()
	hosts := slices.DeleteFunc(census.listMembers(l.roster.book.Configured()), func(h voterchoice.Candidate) bool {
		listed, _ := census.view.Host(string(h.ID))
		return h.IsSelf || listed.Transient
	})
	slices.SortStableFunc(hosts, voterchoice.CompareFitness)
	return hosts
}

// CheckMajority probes the voters. If fewer than a majority respond, it returns a
// replication.ErrQuorum that names the missing ones. It can take a few seconds if a voter is
// unresponsive.
func (n *Node) CheckMajority() error { return n.leaver.checkMajority() }

func (l *leaver) checkMajority() error {
	voters := l.roster.voters()
	answers, answered := make(chan raft.ServerID, len(voters)), map[raft.ServerID]bool{}
	isAnswering := l.roster.probeHosts(voters)
	for _, id := range voters {
		go func() {
			if string(id) != l.id() && !isAnswering(id) {
				id = ""
			}
			answers <- id
		}()
	}

	for range voters {
		if id := <-answers; id != "" {
			answered[id] = true
		}
		if len(answered) > len(voters)/2 {
			return nil
		}
	}

	var missing []string
	for _, id := range voters {
		if !answered[id] {
			missing = append(missing, printable(l.roster.nameOf(id)))
		}
	}
	if len(missing) == 0 { // a relayed host may not know the voters
		return nil
	}
	slices.Sort(missing)
	return &kindError{replication.ErrQuorum, fmt.Sprintf("no majority of the %d voters answers, and only a majority can remove a host; "+
		"missing: %s; start them or, if they are permanently lost, make a new cluster with lockfs snapshot save and restore",
		len(voters), strings.Join(missing, ", "))}
}

func (l *leaver) leave(ctx context.Context) error {
	req := &clusterpb.LeaveRequest{Host: l.id()}
	return l.retryUntilDone(ctx, func() (retry bool, err error) {
		if l.hasLeft.Load() {
			return false, nil
		}
		if l.replica.isLeading() {
			if err := l.transferBeforeLeaving(ctx); err != nil {
				return !errors.Is(err, errLastPermanentHost), err
			}
			return true, replication.ErrNoLeader
		}

		// A wire.Removed refusal means that an earlier attempt succeeded, but its response was
		// lost.
		if retry, err := l.requestLeave(ctx, req); err != nil && !wire.IsRefusal(err, wire.Removed) {
			return retry, err
		}
		l.stopAsRemoved()
		return false, nil
	})
}

// RemoveHost removes another host that is permanently gone. name is the host's name, or its ID if
// the cluster does not know the name. If the host appears to be alive, RemoveHost fails with
// replication.ErrAlive unless force is set; a forcibly removed host stops, and its session expires.
// Without a quorum, RemoveHost fails immediately.
func (n *Node) RemoveHost(ctx context.Context, name string, force bool) error {
	return n.leaver.removeHost(ctx, name, force)
}

func (l *leaver) removeHost(ctx context.Context, name string, force bool) error {
	req := &clusterpb.LeaveRequest{Name: name, Operator: true, Force: force}
	if id := l.roster.idOf(name); l.roster.isMember(id) {
		// Send the ID, so that retries are safe. By the next attempt, the name may be unknown or
		// belong to a different host.
		req.Host = id
	}
	err := l.retryUntilDone(ctx, func() (bool, error) {
		if err := l.checkMajority(); err != nil {
			return false, err
		}
		return l.requestLeave(ctx, req)
	})
	if err != nil {
		return fmt.Errorf("lockfs: remove host %s: %w", name, err)
	}
	return nil
}

// requestLeave sends one removal request to the leader, which may be this host. On error, the retry
// result reports whether another attempt might succeed.
func (l *leaver) requestLeave(ctx context.Context, req *clusterpb.LeaveRequest) (retry bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var a *clusterpb.LeaveAnswer
	if l.replica.isLeading() {
		a = l.membership.removeMember(ctx, l.id(), req)
	} else {
		leader := l.replica.leader()
		if leader.ID == "" {
			return true, replication.ErrNoLeader
		}
		c, err := l.roster.port.Connect(ctx, string(leader.Address))
		if err != nil {
			return !wire.IsRefusal(err, wire.Removed), err
		}
		defer c.Close()
		if a, err = clusterpb.NewClusterClient(c).Leave(ctx, req); err != nil {
			return true, err
		}
	}

	if a.Error == nil {
		return false, nil
	}
	if kind := replication.KindOf(a.Error.Kind); kind != nil {
		return errors.Is(kind, replication.ErrNoLeader), &kindError{kind, printable(a.Error.Text)}
	}
	return false, errors.New(printable(a.Error.Text))
}

// transferBeforeLeaving makes another host the leader, so that this one can leave.
func (l *leaver) transferBeforeLeaving(ctx context.Context) error {
	if len(l.roster.voters()) < 2 {
		if err := l.promoteSuccessor(ctx); err != nil {
			return err
		}
	}
	if err := l.replica.raft.LeadershipTransferToServer(transferTimeout, l.leadershipManager.listCandidates()...); err != nil {
		return fmt.Errorf("make another host the leader: %w", err)
	}
	return nil
}

// promoteSuccessor promotes another host to voter, so that the only voter can leave.
func (l *leaver) promoteSuccessor(ctx context.Context) error {
	var errs []error
	for _, h := range l.listSuccessors() {
		err := l.membership.promote(ctx, h.ID)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return fmt.Errorf("%w: no other host can take over; stop it instead, and remove its data directory if it is no longer wanted", errLastPermanentHost)
	}
	return fmt.Errorf("promote another host to voter: %w", errors.Join(errs...))
}

// Leave handles a request to remove a host. The request comes either from that host itself, or from
// a host on which an operator ran `lockfs leave NAME`.
func (s *service) Leave(ctx context.Context, req *clusterpb.LeaveRequest) (*clusterpb.LeaveAnswer, error) {
	if err := s.node.checkMember(ctx); err != nil {
		return nil, err
	}
	from, _ := wire.PeerOf(ctx)
	return s.node.membership.removeMember(ctx, from.Host, req), nil
}
