package cluster

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/relay"
	"github.com/lockfs/lockfs/cluster/replication"
	"github.com/lockfs/lockfs/cluster/wire"
)

// This file has the calls that a host answers as a relay. Any host can be one.

var (
	errRelayStops = status.Error(codes.Unavailable, "this host is stopping")
	errNoMember   = status.Error(codes.PermissionDenied, "the host is not a member of the cluster")
)

// Follow sends the committed log to a host, or refers it to the followers of this one.
func (s *service) Follow(req *clusterpb.FollowRequest, stream clusterpb.Cluster_FollowServer) error {
	n := s.node
	id, err := s.checkFollower(stream.Context())
	if err != nil {
		return err
	}
	referral := &clusterpb.Referral{}
	if route, _ := n.route(); !route.Admits(id) || !n.IsReady() {
		return stream.Send(&clusterpb.Feed{Referral: referral})
	}
	f := n.relaying.addFollower(id, n.config.RelayFanout)
	if f == nil {
		for _, other := range n.relaying.followerIDs() {
			referral.Followers = append(referral.Followers, n.peer(other))
		}
		return stream.Send(&clusterpb.Feed{Referral: referral})
	}
	defer n.relaying.removeFollower(id, f)
	sender := replication.FeedSender{
		Stream: stream, Log: n.raft.Log(), Snapshots: n.data.Snapshots, Term: n.raft.CurrentTerm,
		Heartbeat: n.config.miss / relay.Heartbeats, Committed: n.relaying.committed.Load, NewEntries: f.newEntries, NewRoute: f.newRoute,
		Route: func() (*clusterpb.Route, error) {
			_, err := s.checkFollower(stream.Context()) // the host may have been removed since
			return n.routeMessage(), err
		},
	}
	return sender.Run(req.After)
}

// Relay takes the entries and renewals of a follower, for whichever host leads.
func (s *service) Relay(stream clusterpb.Cluster_RelayServer) error {
	n := s.node
	if _, err := s.checkFollower(stream.Context()); err != nil {
		return err
	}
	accepted := &clusterpb.Accepted{Index: n.leaderIndex()}
	err := n.serveFollower(stream.Context(), stream, n.relaying.stop, accepted, replication.FollowerStreamConfig{
		Propose: n.proposeRelayed,
		IsFull:  func() bool { return n.room.leaderFull.Load() || n.isLeading() && n.Room() != nil },
	})
	if errors.Is(err, replication.ErrNotLeading) {
		return errRelayStops
	}
	return err
}

// proposeRelayed proposes an entry of a follower.
func (n *Node) proposeRelayed(entry []byte, done func(error)) error {
	n.room.spend(len(entry))
	return n.proposer.ProposeAsRelay(entry, done)
}

// checkFollower returns the ID of the caller, or an error if this host cannot be its relay.
func (s *service) checkFollower(ctx context.Context) (id string, err error) {
	if err := s.checkMember(ctx); err != nil {
		return "", err
	}
	select {
	case <-s.node.relaying.stop:
		return "", errRelayStops
	case <-s.node.failed:
		return "", errRelayStops
	default:
	}
	from, _ := wire.PeerOf(ctx)
	if !s.node.mayBeRelayed(from.Host) {
		return "", errNoMember
	}
	return from.Host, nil
}

// route returns the way from the leader to this host, and the leader's name.
func (n *Node) route() (_ relay.Route, leaderName string) {
	if n.isLeading() {
		return relay.Route{HasContact: true}.Extend(n.id()), n.Name()
	}
	upstream, leaderName := n.relaying.position()
	if upstream == nil {
		upstream = &relay.Route{HasContact: leaderName != ""}
	}
	route := upstream.Extend(n.id())
	// A host that cannot write its log still hears the leader, but has no entries to pass on.
	route.HasContact = route.HasContact && time.Since(n.raft.LastContact()) < n.config.miss && n.data.WriteError() == nil
	return route, leaderName
}

func (n *Node) routeMessage() *clusterpb.Route {
	route, name := n.route()
	l := n.leader()
	return &clusterpb.Route{
		Leader: &clusterpb.Peer{Host: string(l.ID), Address: string(l.Address)}, LeaderName: name, Path: route.Path, HasContact: route.HasContact,
	}
}
