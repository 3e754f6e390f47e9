package cluster

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// ListHolders asks another host which of its processes hold a resource.
func (n *Node) ListHolders(ctx context.Context, host string, ino uint64) ([]lockd.LockInfo, error) {
	var answer *clusterpb.ListHoldersAnswer
	err := n.hostCaller.callHost(ctx, host, func(c clusterpb.ClusterClient) (err error) {
		answer, err = c.ListHolders(ctx, &clusterpb.ListHoldersRequest{Ino: ino})
		return err
	})
	if err != nil {
		return nil, err
	}

	var locks []lockd.LockInfo
	for _, x := range answer.Holders {
		mode := queue.Mode(min(x.Mode, 255))
		if !mode.Valid() {
			return nil, fmt.Errorf("host %s lists a lock with the unknown mode %d", host, x.Mode)
		}
		locks = append(locks, lockd.LockInfo{
			Mode: mode, Flags: queue.Flags(x.Flags), Token: x.Token, Since: time.Unix(0, x.SinceUnixNs),
			PID: x.Pid, Tgid: x.Tgid, PseudoPID: x.PseudoPid, UID: x.Uid, Comm: string(x.Comm),
		})
	}
	return locks, nil
}

// ListHolders tells another member which processes on this host hold a resource.
func (s *service) ListHolders(ctx context.Context, req *clusterpb.ListHoldersRequest) (*clusterpb.ListHoldersAnswer, error) {
	if err := s.node.checkMember(ctx); err != nil {
		return nil, err
	}
	locks, err := s.node.host.LocalHolders(ctx, req.Ino)
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}

	answer := new(clusterpb.ListHoldersAnswer)
	for _, l := range locks {
		answer.Holders = append(answer.Holders, &clusterpb.Holder{
			Mode: uint32(l.Mode), Flags: uint32(l.Flags), Token: l.Token, SinceUnixNs: l.Since.UnixNano(),
			Pid: l.PID, Tgid: l.Tgid, PseudoPid: l.PseudoPID, Uid: l.UID, Comm: []byte(l.Comm),
		})
	}
	return answer, nil
}
