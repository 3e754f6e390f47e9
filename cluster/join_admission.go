package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// Admit handles the request that a host sends to join the cluster, or to update its name and
// addresses. If this host has no cluster yet, Admit also handles another host's claim to create one
// (see creationClaim).
func (s *service) Admit(ctx context.Context, req *clusterpb.AdmitRequest) (*clusterpb.AdmitAnswer, error) {
	if from, _ := wire.PeerOf(ctx); from.Host != req.Host {
		return nil, status.Error(codes.PermissionDenied, "a host can announce only itself")
	}
	if s.node.Identity().Cluster == "" {
		if req.Cluster != "" && !s.node.creator.deferCreation(req) {
			return &clusterpb.AdmitAnswer{Error: refusal(clusterpb.ErrorKind_OTHER_CLUSTER, "this host is creating a cluster itself")}, nil
		}
		return &clusterpb.AdmitAnswer{Error: refusal(clusterpb.ErrorKind_NOT_FOUNDED, "this host is itself waiting to join a cluster")}, nil
	}
	return s.node.membership.admit(ctx, req), nil
}

// admit makes the requesting host a member, or updates its name and addresses. It runs on the
// leader. It first adds the host to the host list in the state, and then to the Raft configuration
// as a nonvoter, unless the host is to follow a relay. Steps that are already done are skipped, so
// a request can safely be repeated.
func (m *membership) admit(ctx context.Context, req *clusterpb.AdmitRequest) *clusterpb.AdmitAnswer {
	refuse := func(e *clusterpb.Error) *clusterpb.AdmitAnswer {
		l := m.replica.leader()
		return &clusterpb.AdmitAnswer{Error: e, Leader: string(l.Address), LeaderHost: string(l.ID)}
	}
	if err := checkAdmitRequest(req); err != nil {
		return refuse(refusal(clusterpb.ErrorKind_INVALID, "%v", err))
	}

	done, err := m.startMemberChange(ctx)
	if err != nil {
		return refuse(replication.EncodeError(err))
	}
	defer done()

	if err := m.raiseNewCluster(); err != nil {
		return refuse(replication.EncodeError(err))
	}
	if e := m.checkVersion(req); e != nil {
		return refuse(e)
	}

	// The host that created the cluster must be on the host list before any other. Otherwise a
	// later leader would conclude that it had been removed.
	if _, listed := m.replica.view().Host(m.id()); !listed && req.Host != m.id() {
		return refuse(replication.EncodeError(fmt.Errorf("%w: this host has just created the cluster", replication.ErrNoLeader)))
	}
	// If this host is a clone, the new host could confuse it with the other copy. NAME_TAKEN makes
	// the new host keep retrying.
	if g := m.roster.gossip; g != nil && g.IsCopy() && req.Host != m.id() {
		return refuse(refusal(clusterpb.ErrorKind_NAME_TAKEN, "several hosts still have copies of one data directory; run lockfs join --reset on all but one of them"))
	}
	// An admitted host would grant locks.
	if !m.probation.isOver() && req.Host != m.id() {
		return refuse(replication.EncodeError(fmt.Errorf("%w: the new cluster is still making sure that no other one runs", replication.ErrNoLeader)))
	}
	if e := m.checkAdmissible(ctx, req); e != nil {
		return refuse(e)
	}
	if e := m.checkMove(ctx, req); e != nil {
		return refuse(e)
	}

	m.roster.book.NoteAddress(req.Host, req.Address)
	h := state.Host{ID: req.Host, Name: req.Name, Address: req.Address, Gossip: req.Gossip, Version: req.Version, Durable: req.Durable}
	h.Transient = req.Transient && m.replica.view().HasTransientHosts()
	wasMember := m.roster.isMember(req.Host)
	if err := m.registerHost(h); err != nil {
		return refuse(replication.EncodeError(err))
	}

	id := raft.ServerID(req.Host)
	if !m.replica.view().HasRelays() || len(m.roster.book.Configured()) < m.config.rootCount() {
		if err := m.addNonvoter(id, raft.ServerAddress(req.Address)); err != nil {
			return refuse(replication.EncodeError(err))
		}
	}

	if !wasMember {
		m.log.Info("a host has joined the cluster", "host", id, "address", req.Address)
	}
	signal(m.wakeups.programsChanged)
	m.replica.hints.ResendHint(id)
	a := m.describeMember(id)
	a.Transient = h.Transient
	return a
}

// describeMember builds the response to an Admit request that has succeeded. The caller must have
// called startMemberChange.
func (m *membership) describeMember(id raft.ServerID) *clusterpb.AdmitAnswer {
	a := &clusterpb.AdmitAnswer{
		Cluster: m.Identity().Cluster, Suffrage: clusterpb.Suffrage_NONVOTER,
		Index: m.replica.stateIndex(), Committed: m.replica.raft.CommitIndex(),
	}
	switch s, configured := m.roster.configuredServer(id); {
	case !configured:
		a.Relayed, a.Roots = true, m.placement.roots()
	case s.Suffrage == raft.Voter:
		a.Suffrage, a.Durable = clusterpb.Suffrage_VOTER, true
	default:
		a.Durable = len(m.roster.voters()) < m.config.Voters
	}

	l := m.replica.leader()
	a.Leader, a.LeaderHost = string(l.Address), string(l.ID)
	return a
}

// checkAdmissible returns an error if the requesting host was removed or its name is taken. If the
// name belongs to a disposable host (Config.Transient) that has no session, checkAdmissible may
// remove that host to free the name.
func (m *membership) checkAdmissible(ctx context.Context, req *clusterpb.AdmitRequest) *clusterpb.Error {
	if m.isBarred(req) {
		// If this host has been deposed, a newer leader may have admitted the requesting host. The
		// refusal is permanent, so verify leadership first.
		if err := m.replica.raft.VerifyLeader(); err != nil {
			return replication.EncodeError(fmt.Errorf("%w (%w)", replication.ErrNoLeader, err))
		}
		return refusal(clusterpb.ErrorKind_REMOVED, "it left the cluster or was removed from it")
	}

	if e := m.freeName(ctx, req); e != nil {
		return e
	}

	view := m.replica.view()
	if h, taken := view.HostByName(req.Name); taken && h.ID != req.Host {
		return refusal(clusterpb.ErrorKind_NAME_TAKEN, "%s", describeTakenName(req.Name, h.Address))
	}
	if h, listed := view.Host(req.Host); (!listed || h.Name != req.Name) && hasSession(view, req.Name) {
		// The new host would assume that its own previous daemon had left that session, and close
		// it.
		return refusal(clusterpb.ErrorKind_NAME_TAKEN, "the former host with the name %s may still hold locks: this one can join when that "+
			"host's session has ended, or immediately with another name (--name)", req.Name)
	}
	return nil
}

// isBarred reports whether the requesting host is a former member that may not come back.
func (m *membership) isBarred(req *clusterpb.AdmitRequest) bool {
	if m.isRemoved(req.Host) {
		return true
	}
	isFormerMember := req.Cluster != "" && !m.roster.isMember(req.Host)
	return isFormerMember && !m.mayRejoin(req)
}

// describeTakenName returns the error message for a name that belongs to the host at address.
func describeTakenName(name, address string) string {
	return fmt.Sprintf("the name %s is taken by another host, at %s: give this one another name with --name, or, if "+
		"that host will not come back, remove it with `lockfs leave %s` on a host of the cluster", name, address, name)
}

// Maximum lengths, in bytes, of the fields in an AdmitRequest.
const (
	maxHostName = 64
	maxHostID   = 64
	maxVersion  = 64
)

// checkHostName returns an error unless name is safe to use in file names, listings and command
// lines.
func checkHostName(name string) error {
	hasValidLength := name != "" && len(name) <= maxHostName
	hasValidStart := !strings.HasPrefix(name, ".") && !strings.HasPrefix(name, "-")
	if !hasValidLength || !hasValidStart || strings.ContainsFunc(name, isForbiddenInHostName) {
		return fmt.Errorf("%q is not a host name: expected 1 to %d letters, digits, - _ and dots, not beginning with - or a dot",
			name[:min(len(name), maxHostName)], maxHostName)
	}
	return nil
}

func isForbiddenInHostName(r rune) bool {
	switch {
	case r >= 'a' && r <= 'z', r >= 'A' && r <= 'Z', r >= '0' && r <= '9':
		return false
	}
	return !strings.ContainsRune("-_.", r)
}

// checkAdmitRequest returns an error if a request is malformed.
func checkAdmitRequest(req *clusterpb.AdmitRequest) error {
	if err := checkHostName(req.Name); err != nil {
		return err
	}
	if err := raftadapter.CheckAddress(req.Address); err != nil {
		return err
	}
	if req.Gossip != "" {
		if err := raftadapter.CheckAddress(req.Gossip); err != nil {
			return err
		}
	}
	hasValidID := req.Host != "" && len(req.Host) <= maxHostID
	if !hasValidID || len(req.Version) > maxVersion || printable(req.Version) != req.Version {
		return errors.New("its id or version is malformed")
	}
	return nil
}
