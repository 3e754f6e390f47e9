package cluster

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/hostcall"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// service implements the gRPC service that other hosts call. Methods that are not in this file are
// next to the code that makes the call or does the work.
type service struct {
	*hostcall.Service
	unimplementedMethods
	node *Node
}

// unimplementedMethods adds a level of embedding, so that the methods of hostcall.Service take
// precedence over the generated stubs.
type unimplementedMethods struct {
	clusterpb.UnimplementedClusterServer
}

// serve starts the gRPC server for other hosts.
func (n *Node) serve() {
	n.rpc = n.roster.port.NewServer()
	clusterpb.RegisterClusterServer(n.rpc, &service{Service: hostcall.NewService(n.host, n.checkMember), node: n})
	l := n.roster.port.Listen(wire.RPC)
	n.goroutines.Go(func() { _ = n.rpc.Serve(l) }) // returns when Close stops the server
}

// Forward receives entries and session renewals from a voter or a spare. It runs on the leader.
func (s *service) Forward(stream clusterpb.Cluster_ForwardServer) error {
	return s.node.leaderService.serveForward(stream)
}

// Follow streams the committed log to a host that uses this one as its relay.
func (s *service) Follow(req *clusterpb.FollowRequest, stream clusterpb.Cluster_FollowServer) error {
	return s.node.relayService.sendLog(req, stream)
}

// Relay receives entries and session renewals from a host that uses this one as its relay.
func (s *service) Relay(stream clusterpb.Cluster_RelayServer) error {
	return s.node.relayService.receiveEntries(stream)
}

// Vacant handles a request from a voter that has lost contact with the leader, and wants to know
// whether this host has too (see elector.handlePoll). The method's name is fixed by the protocol.
func (s *service) Vacant(ctx context.Context, req *clusterpb.VacantRequest) (*clusterpb.VacantAnswer, error) {
	return s.node.elector.handlePoll(ctx, req)
}

// Status returns this host's role, version and log position.
func (s *service) Status(context.Context, *clusterpb.StatusRequest) (*clusterpb.StatusAnswer, error) {
	st := s.node.Status()
	id := s.node.replica.leader().ID
	return &clusterpb.StatusAnswer{
		Cluster: st.Cluster, Host: st.Host, Name: st.Name, Address: st.Address, Role: st.Role,
		Term: st.Term, Leader: st.Leader, LeaderHost: string(id), Version: s.node.config.Version,
		Commands: state.FirstLevel, Reads: state.NewestLevel,
		Running: int64(time.Since(s.node.startTime)), First: st.First, Last: st.Last,
		Committed: st.Committed, Applied: st.Applied, Durable: st.Durable,
	}, nil
}

// Prepare moves this host's log to disk, so that the leader can promote it to voter.
func (s *service) Prepare(ctx context.Context, req *clusterpb.PrepareRequest) (*clusterpb.PrepareAnswer, error) {
	if err := s.node.checkMember(ctx); err != nil {
		return nil, err
	}
	if req.Host != s.node.id() {
		return &clusterpb.PrepareAnswer{Error: refusal(clusterpb.ErrorKind_UNKNOWN_HOST, "this is host %s", s.node.id())}, nil
	}
	if err := s.node.replica.prepareVote(ctx); err != nil {
		return &clusterpb.PrepareAnswer{Error: replication.EncodeError(err)}, nil
	}
	s.node.roster.updateGossip()
	return &clusterpb.PrepareAnswer{Durable: s.node.data.IsLogOnDisk()}, nil
}

// Hosts lists the members.
func (s *service) Hosts(ctx context.Context, _ *clusterpb.HostsRequest) (*clusterpb.HostsAnswer, error) {
	if err := s.node.checkMember(ctx); err != nil {
		return nil, err
	}
	a := &clusterpb.HostsAnswer{Leader: string(s.node.replica.leader().Address), Index: s.node.replica.stateIndex()}
	suffrages := map[string]clusterpb.Suffrage{
		"leader": clusterpb.Suffrage_VOTER, "voter": clusterpb.Suffrage_VOTER, "nonvoter": clusterpb.Suffrage_NONVOTER,
	}
	for _, h := range s.node.Hosts() {
		a.Hosts = append(a.Hosts, &clusterpb.HostStatus{
			Host: h.ID, Name: h.Name, Address: h.Address, Suffrage: suffrages[h.Role],
			Leader: h.Role == "leader", Durable: h.Durable, Version: h.Version, Session: h.Session,
			State: string(h.State), Transient: h.Transient,
		})
	}
	return a, nil
}
