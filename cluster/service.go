package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/replication"
	"github.com/lockfs/lockfs/cluster/wire"
	"github.com/lockfs/lockfs/lockd/state"
)

// service answers the calls of other hosts. The methods for one matter are in its file: Admit in admit.go, Leave in leave.go, Vacant in
// election.go, Upgrade in format_level.go, Follow and Relay in relay_service.go, ConfirmLock in confirm.go and Reach in next_run_check.go.
type service struct {
	clusterpb.UnimplementedClusterServer
	node *Node
}

// serve starts to answer other hosts.
func (n *Node) serve() {
	n.rpc = n.port.NewServer()
	clusterpb.RegisterClusterServer(n.rpc, &service{node: n})
	l := n.port.Listen(wire.RPC)
	n.goroutines.Go(func() { _ = n.rpc.Serve(l) }) // it ends when Close stops the server
}

// checkMember returns an error if the caller is not a member of this host's cluster.
func (s *service) checkMember(ctx context.Context) error {
	if from, _ := wire.PeerOf(ctx); from.Cluster == "" || from.Cluster != s.node.Identity().Cluster {
		return status.Error(codes.PermissionDenied, "this is for members of the cluster")
	}
	return nil
}

// Forward takes the entries and renewals of a follower, as long as this leadership lasts.
func (s *service) Forward(stream clusterpb.Cluster_ForwardServer) error {
	n := s.node
	if err := s.checkMember(stream.Context()); err != nil {
		return err
	}
	l, err := n.awaitLeadership(stream.Context())
	if err != nil {
		return err
	}
	from, _ := wire.PeerOf(stream.Context())
	ctx := n.forwardStreams.add(stream.Context(), from.Host) // before the check, so that no dismissal is missed
	if _, is := n.configured(raft.ServerID(from.Host)); !is {
		return status.Error(codes.PermissionDenied, "the host is neither a voter nor a spare")
	}
	return n.serveFollower(ctx, stream, l.over, &clusterpb.Accepted{Term: l.term, Index: n.stateIndex(), Name: n.Name()},
		replication.FollowerStreamConfig{Propose: n.proposeForwarded, IsFull: func() bool { return n.Room() != nil }})
}

// serveFollower accepts a stream and takes its entries and renewals, until ctx ends or over is closed. c has Propose and IsFull.
func (n *Node) serveFollower(ctx context.Context, stream clusterpb.Cluster_ForwardServer, over <-chan struct{}, accepted *clusterpb.Accepted,
	c replication.FollowerStreamConfig) error {
	full := c.IsFull()
	if err := stream.Send(&clusterpb.ForwardOut{Accepted: accepted, Full: full}); err != nil {
		return err
	}
	c.Expirer, c.Index, c.Level = n.expirer, n.leaderIndex, func() uint32 { return n.view().Level() }
	f := replication.NewFollowerStream(stream, full, c)
	ended := make(chan error, 2)
	n.goroutines.Go(func() { ended <- f.Receive(over) })
	n.goroutines.Go(func() { ended <- f.Send() })
	select {
	case err := <-ended:
		return err
	case <-ctx.Done():
	case <-over:
	case <-n.stop:
	}
	return replication.ErrNotLeading // this ends the stream, and so both goroutines
}

// proposeForwarded proposes an entry of a follower.
func (n *Node) proposeForwarded(entry []byte, done func(error)) error {
	n.room.spend(len(entry))
	err := n.proposer.ProposeAsLeader(entry, done)
	if err == nil {
		n.received.Add(1)
	}
	return err
}

// Status returns the state of this host's part in the cluster.
func (s *service) Status(context.Context, *clusterpb.StatusRequest) (*clusterpb.StatusAnswer, error) {
	st := s.node.Status()
	id := s.node.leader().ID
	return &clusterpb.StatusAnswer{
		Cluster: st.Cluster, Host: st.Host, Name: st.Name, Address: st.Address, Role: st.Role, Term: st.Term,
		Leader: st.Leader, LeaderHost: string(id), Version: s.node.config.Version, Commands: state.FirstLevel,
		Reads: state.NewestLevel, Running: int64(time.Since(s.node.startTime)),
		First: st.First, Last: st.Last, Committed: st.Committed, Applied: st.Applied, Durable: st.Durable,
	}, nil
}

// Prepare moves the log of this host to disk, so that it may get a vote.
func (s *service) Prepare(ctx context.Context, req *clusterpb.PrepareRequest) (*clusterpb.PrepareAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	if req.Host != s.node.id() {
		return &clusterpb.PrepareAnswer{Error: refusal(clusterpb.ErrorKind_UNKNOWN_HOST, "this is host %s", s.node.id())}, nil
	}
	if err := s.node.prepareVote(ctx); err != nil {
		return &clusterpb.PrepareAnswer{Error: replication.EncodeError(err)}, nil
	}
	s.node.updateGossip()
	return &clusterpb.PrepareAnswer{Durable: s.node.data.IsLogOnDisk()}, nil
}

// Hosts lists the members.
func (s *service) Hosts(ctx context.Context, _ *clusterpb.HostsRequest) (*clusterpb.HostsAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	a := &clusterpb.HostsAnswer{Leader: string(s.node.leader().Address), Index: s.node.stateIndex()}
	suffrages := map[string]clusterpb.Suffrage{
		"leader": clusterpb.Suffrage_VOTER, "voter": clusterpb.Suffrage_VOTER, "nonvoter": clusterpb.Suffrage_NONVOTER,
	}
	for _, h := range s.node.Hosts() {
		a.Hosts = append(a.Hosts, &clusterpb.HostStatus{
			Host: h.ID, Name: h.Name, Address: h.Address, Suffrage: suffrages[h.Role], Leader: h.Role == "leader", Durable: h.Durable,
			Version: h.Version, Session: h.Session, State: string(h.State),
		})
	}
	return a, nil
}
