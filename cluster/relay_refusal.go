package cluster

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

var (
	errRelayStopping = status.Error(codes.Unavailable, "this host is stopping")
	errNotMember     = status.Error(codes.PermissionDenied, "the host is not a member of the cluster")
)

// checkFollower returns the calling host's ID, or an error if this host cannot be its relay.
func (s *relayService) checkFollower(ctx context.Context) (id string, err error) {
	if err := s.checkMember(ctx); err != nil {
		return "", err
	}
	select {
	case <-s.relayState.stop:
		return "", errRelayStopping
	case <-s.failed:
		return "", errRelayStopping
	default:
	}
	from, _ := wire.PeerOf(ctx)
	if !s.roster.mayBeRelayed(from.Host) {
		return "", errNotMember
	}
	return from.Host, nil
}

// acceptFollower registers a host as a follower of this relay, or refuses it by returning a
// Referral.
//
// If this relay merely has too many followers, the Referral lists those followers, so that the host
// can ask them instead. Other refusals suggest no hosts. They occur if this relay is not ready, has
// no contact with a leader, is too many hops from the leader, or itself receives the log through
// the requesting host.
func (s *relayService) acceptFollower(id string) (*relayFollower, *clusterpb.Referral) {
	referral := &clusterpb.Referral{}
	if route, _ := s.route(); !route.Admits(id) || !s.IsReady() {
		return nil, referral
	}
	f := s.relayState.addFollower(id, s.config.RelayFanout)
	if f == nil {
		for _, other := range s.relayState.followerIDs() {
			referral.Followers = append(referral.Followers, s.roster.peer(other))
		}
		return nil, referral
	}
	return f, nil
}
