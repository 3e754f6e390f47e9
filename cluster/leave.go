package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/replication"
	"github.com/lockfs/lockfs/cluster/wire"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// errLast is the reason why the only host of a cluster cannot leave it.
var errLast = errors.New("it is the only host of its cluster")

// Leave removes this host from its cluster for good. It transfers leadership and the vote to other hosts. Afterwards the data directory can
// be used only with Config.Reset. The caller should have ended the host's session before, and must close this node after.
//
// After an error, or when ctx ends first, the host may or may not have left. Leave can be called again.
func (n *Node) Leave(ctx context.Context) error {
	n.isLeaving.Store(true)
	if err := n.leave(ctx); err != nil {
		n.isLeaving.Store(false)
		return fmt.Errorf("lockfs: leave the cluster: %w", err)
	}
	return nil
}

// MayLeave returns an error if the leader would not let this host leave now. The caller asks before
// it ends the host's session, because a host without a session must restart if it stays. MayLeave
// asks the other hosts, since gossip needs seconds to miss one.
func (n *Node) MayLeave() error {
	self, voters := raft.ServerID(n.id()), n.voters()
	if !slices.Equal(voters, []raft.ServerID{self}) {
		return checkQuorumWithout(self, voters, n.askHosts(voters))
	}
	var successors []raft.ServerID // one of them gets a vote first
	for _, h := range n.takeCensus().voteCandidates(n.book.Configured()) {
		if h.alive && !h.isSelf && len(successors) < maxTargets {
			successors = append(successors, h.id)
		}
	}
	if !slices.ContainsFunc(successors, n.askHosts(successors)) {
		return fmt.Errorf("%w: this host has the only vote, and no other host answers", replication.ErrQuorum)
	}
	return nil
}

// CheckMajority returns a replication.ErrQuorum that names the missing voters, if those that answer
// are no majority. It asks them, and takes a few seconds if one is silent.
func (n *Node) CheckMajority() error {
	voters := n.voters()
	answers, answered := make(chan raft.ServerID, len(voters)), map[raft.ServerID]bool{}
	isAnswering := n.askHosts(voters)
	for _, id := range voters {
		go func() {
			if string(id) != n.id() && !isAnswering(id) {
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
			missing = append(missing, printable(n.nameOf(id)))
		}
	}
	if len(missing) == 0 { // a relayed host may not know the voters
		return nil
	}
	slices.Sort(missing)
	return &kindError{replication.ErrQuorum, fmt.Sprintf("no majority of the %d voters answers, and only a majority can remove a host; "+
		"missing: %s; start them or, if they are gone for good, make a new cluster with lockfs snapshot save and restore",
		len(voters), strings.Join(missing, ", "))}
}

// askHosts asks the other ones among some hosts for their status, all at once. answers waits for
// one of them, and reports whether it has answered.
func (n *Node) askHosts(ids []raft.ServerID) (answers func(raft.ServerID) bool) {
	type result struct {
		done        chan struct{}
		hasAnswered bool
	}
	results := map[raft.ServerID]*result{}
	for _, id := range ids {
		if string(id) != n.id() {
			r := &result{done: make(chan struct{})}
			results[id] = r
			go func() {
				defer close(r.done)
				_, err := n.askStatus(context.Background(), string(id))
				r.hasAnswered = err == nil
			}()
		}
	}
	return func(id raft.ServerID) bool {
		<-results[id].done
		return results[id].hasAnswered
	}
}

func (n *Node) leave(ctx context.Context) error {
	req := &clusterpb.LeaveRequest{Host: n.id()}
	return n.retryUntilDone(ctx, func() (retry bool, err error) {
		if n.hasLeft.Load() {
			return false, nil
		}
		if n.isLeading() {
			if err := n.transferBeforeLeaving(ctx); err != nil {
				return !errors.Is(err, errLast), err
			}
			return true, replication.ErrNoLeader
		}
		// Removed: the answer to an earlier attempt was lost
		if retry, err := n.requestLeave(ctx, req); err != nil && !wire.IsRefusal(err, wire.Removed) {
			return retry, err
		}
		n.stopAsRemoved()
		return false, nil
	})
}

// RemoveHost removes another host that is gone and will not come back. With force it removes even a host that seems to be alive
// (replication.ErrAlive); that host then stops, and its session expires. The host is given by its name, or by its ID if the cluster does
// not know the name. Without a majority RemoveHost fails at once.
func (n *Node) RemoveHost(ctx context.Context, name string, force bool) error {
	req := &clusterpb.LeaveRequest{Name: name, Operator: true, Force: force}
	if id := n.idOf(name); n.isMember(id) {
		req.Host = id // so that the request can be repeated: at the next attempt no host, or another one, may have the name
	}
	err := n.retryUntilDone(ctx, func() (bool, error) {
		if err := n.CheckMajority(); err != nil {
			return false, err
		}
		return n.requestLeave(ctx, req)
	})
	if err != nil {
		return fmt.Errorf("lockfs: remove host %s: %w", name, err)
	}
	return nil
}

// leavePause is the pause between two attempts.
const leavePause = 200 * time.Millisecond

// retryUntilDone repeats attempt until it succeeds, returns false for retry, or the context ends.
func (n *Node) retryUntilDone(ctx context.Context, attempt func() (retry bool, err error)) error {
	for {
		retry, err := attempt()
		if err == nil || !retry {
			return err
		}
		select {
		case <-time.After(leavePause):
		case <-n.stop:
			return replication.ErrClosed
		case <-ctx.Done():
			return fmt.Errorf("%w (%w)", err, context.Cause(ctx))
		}
	}
}

// requestLeave sends one request to the leader, which may be this host. After an error it reports whether another attempt may succeed.
func (n *Node) requestLeave(ctx context.Context, req *clusterpb.LeaveRequest) (retry bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	var a *clusterpb.LeaveAnswer
	if n.isLeading() {
		a = n.removeMember(ctx, n.id(), req)
	} else {
		l := n.leader()
		if l.ID == "" {
			return true, replication.ErrNoLeader
		}
		c, err := n.port.Connect(ctx, string(l.Address))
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
func (n *Node) transferBeforeLeaving(ctx context.Context) error {
	if len(n.voters()) < 2 {
		if err := n.promoteSuccessor(ctx); err != nil {
			return err
		}
	}
	if err := n.raft.LeadershipTransfer(transferTimeout); err != nil {
		return fmt.Errorf("make another host the leader: %w", err)
	}
	return nil
}

// promoteSuccessor gives another host a vote, because this one has the only vote.
func (n *Node) promoteSuccessor(ctx context.Context) error {
	var errs []error
	for _, h := range n.takeCensus().voteCandidates(n.book.Configured()) {
		if h.isSelf {
			continue
		}
		err := n.promote(ctx, h.id)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return fmt.Errorf("%w: no other host can take over; stop it instead, and remove its data directory if it is no longer wanted", errLast)
	}
	return fmt.Errorf("give another host a vote: %w", errors.Join(errs...))
}

// Leave answers a host that leaves, or a host on which an operator removes another one.
func (s *service) Leave(ctx context.Context, req *clusterpb.LeaveRequest) (*clusterpb.LeaveAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	from, _ := wire.PeerOf(ctx)
	return s.node.removeMember(ctx, from.Host, req), nil
}

// removeMember takes the vote of a host, then takes the host off the list in the state, then out of
// raft's configuration. The vote goes first: the host stops for good when it is off the list, and an
// election must not need it afterwards. removeMember may be repeated at any time. from is the host
// that asks.
func (n *Node) removeMember(ctx context.Context, from string, req *clusterpb.LeaveRequest) *clusterpb.LeaveAnswer {
	refuse := func(err error) *clusterpb.LeaveAnswer {
		return &clusterpb.LeaveAnswer{Error: replication.EncodeError(err), Leader: string(n.leader().Address)}
	}
	done, err := n.beginMemberChange(ctx)
	if err != nil {
		return refuse(err)
	}
	defer done()
	id, err := n.findHostToRemove(from, req)
	if err != nil {
		return refuse(err)
	}
	if id == "" {
		return &clusterpb.LeaveAnswer{} // it is not a member
	}
	if err := n.demoteLocked(id); err != nil {
		return refuse(err)
	}
	if _, listed := n.view().Host(string(id)); listed {
		err := n.proposeAndWait(ctx, &statepb.Command{Op: &statepb.Command_RemoveHost{RemoveHost: &statepb.RemoveHost{Id: string(id)}}})
		if err != nil {
			return refuse(err)
		}
	}
	if err := n.removeFromRaftLocked(id); err != nil {
		return refuse(err)
	}
	return &clusterpb.LeaveAnswer{}
}

// findHostToRemove returns the host that a request means, or "" if that is not a member. It returns an error if the host must stay.
func (n *Node) findHostToRemove(from string, req *clusterpb.LeaveRequest) (raft.ServerID, error) {
	id := req.Host
	if id == "" {
		id = n.idOf(req.Name)
	}
	isMember := n.isMember(id)
	switch {
	case !req.Operator && from != id:
		return "", errors.New("a host that leaves asks for itself")
	case !isMember && req.Host == "":
		return "", &kindError{replication.ErrUnknown, fmt.Sprintf("no host of the cluster has the name %q; see lockfs hosts",
			printable(req.Name))}
	case !isMember: // the caller knows that it was one
		if err := n.raft.VerifyLeader(); err != nil { // under another leader it may still be one
			return "", explainChangeError(err)
		}
		return "", nil
	case id == n.id() && req.Operator:
		return "", &kindError{replication.ErrAlive, "it is the leader, and alive: use lockfs leave on the host itself"}
	case req.Operator && !req.Force && !n.isGone(raft.ServerID(id)):
		return "", &kindError{replication.ErrAlive, "it seems to be alive (" + string(n.hostState(id)) +
			"): use lockfs leave on the host itself, stop it and wait " +
			"until its session has ended, or remove it with --force"}
	}
	return raft.ServerID(id), nil
}

// idOf returns the ID of the host with this name. If there is none, the name may be an ID, and idOf returns it.
func (n *Node) idOf(name string) string {
	if h, is := n.view().HostByName(name); is {
		return h.ID
	}
	return name
}
