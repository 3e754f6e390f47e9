package cluster

import (
	"errors"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/relay"
)

// relayService serves the hosts that use this host as their relay. Any host can be a relay.
type relayService struct {
	*localHost
	replica    *replica
	roster     *roster
	space      *diskSpace
	relayState *relayState
}

// sendLog streams the committed log to a follower, unless this relay refuses it (relay_refusal.go).
func (s *relayService) sendLog(req *clusterpb.FollowRequest, stream clusterpb.Cluster_FollowServer) error {
	id, err := s.checkFollower(stream.Context())
	if err != nil {
		return err
	}

	f, referral := s.acceptFollower(id)
	if f == nil {
		return stream.Send(&clusterpb.Feed{Referral: referral})
	}
	defer s.relayState.removeFollower(id, f)

	sender := replication.FeedSender{
		Stream: stream, Log: s.replica.raft.Log(), Snapshots: s.data.Snapshots,
		Term: s.replica.raft.CurrentTerm, Heartbeat: s.config.leaderTimeout / relay.HeartbeatsPerTimeout,
		Committed: s.replica.committed.Load, NewEntries: f.newEntries, NewRoute: f.newRoute,
		Route: func() (*clusterpb.Route, error) {
			_, err := s.checkFollower(stream.Context()) // the host may have been removed since
			return s.routeMessage(), err
		},
	}
	return sender.Run(req.After)
}

// receiveEntries receives a follower's entries and renewals, and passes them on toward the current
// leader.
func (s *relayService) receiveEntries(stream clusterpb.Cluster_RelayServer) error {
	if _, err := s.checkFollower(stream.Context()); err != nil {
		return err
	}
	accepted := &clusterpb.Accepted{Index: s.replica.leaderIndex()}
	err := s.replica.serveFollower(stream.Context(), stream, s.relayState.stop, accepted, replication.FollowerStreamConfig{
		Propose: s.proposeRelayed,
		Read:    func(_ uint64, done replication.ReadDone) { s.replica.findReadIndex(done) },
		IsFull:  s.isLeaderFull,
	})
	if errors.Is(err, replication.ErrNotLeading) {
		return errRelayStopping
	}
	return err
}

// isLeaderFull reports whether the leader's disk is full. The leader may be this host.
func (s *relayService) isLeaderFull() bool {
	if s.space.leaderFull.Load() {
		return true
	}
	return s.replica.isLeading() && s.space.check() != nil
}

// proposeRelayed proposes an entry that a follower sent to this relay.
func (s *relayService) proposeRelayed(entry []byte, done func(error)) error {
	s.space.deduct(len(entry))
	return s.replica.router.ProposeAsRelay(entry, done)
}

// route returns the path from the leader to this host through the relay tree, and the leader's
// name.
func (s *relayService) route() (_ relay.Route, leaderName string) {
	// A host whose log is failing or hung has no entries to pass on, so it must report that it has
	// no contact. It may still be hearing from the leader, or believe that it is the leader, since
	// raft cannot step down while it is blocked on the disk.
	logWorks := s.data.WriteError() == nil && !s.replica.raft.IsLogFailing(0)
	if s.replica.isLeading() {
		return relay.Route{HasContact: logWorks}.Extend(s.id()), s.Name()
	}

	upstream, leaderName := s.relayState.position()
	if upstream == nil {
		upstream = &relay.Route{HasContact: leaderName != ""}
	}
	route := upstream.Extend(s.id())
	route.HasContact = route.HasContact && logWorks &&
		time.Since(s.replica.raft.LastContact()) < s.config.leaderTimeout
	return route, leaderName
}

func (s *relayService) routeMessage() *clusterpb.Route {
	route, name := s.route()
	l := s.replica.leader()
	return &clusterpb.Route{
		Leader: &clusterpb.Peer{Host: string(l.ID), Address: string(l.Address)}, LeaderName: name,
		Path: route.Path, HasContact: route.HasContact,
	}
}
