package cluster

import (
	"context"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/clusterpb"
	"github.com/lockfs/lockfs/cluster/wire"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// lockHolder is an optional interface of a Host.
type lockHolder interface {
	// HoldsLock reports whether a process of this host has a lock.
	HoldsLock(ctx context.Context, l lockd.HeldLock) (bool, error)
}

// ConfirmLock asks another host whether one of its processes has a lock.
func (n *Node) ConfirmLock(ctx context.Context, host string, l lockd.HeldLock) (held bool, err error) {
	c, err := n.connectTo(ctx, host)
	if err != nil {
		return false, err
	}
	defer c.Close()
	a, err := clusterpb.NewClusterClient(c).ConfirmLock(ctx, &clusterpb.ConfirmLockRequest{Ino: l.Ino, Mode: uint32(l.Mode), Token: l.Token})
	return a.GetHeld(), err
}

// connectTo connects to the host with a name.
func (n *Node) connectTo(ctx context.Context, name string) (*wire.Client, error) {
	h, listed := n.view().HostByName(name)
	if !listed {
		return nil, fmt.Errorf("host %s is not on the list of hosts", name)
	}
	return n.connect(ctx, h.ID)
}

// ConfirmLock answers another member of the cluster.
func (s *service) ConfirmLock(ctx context.Context, req *clusterpb.ConfirmLockRequest) (*clusterpb.ConfirmLockAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	mode := queue.Mode(min(req.Mode, 255))
	if !mode.Valid() {
		return nil, status.Errorf(codes.InvalidArgument, "there is no lock mode %d", req.Mode)
	}
	h, is := s.node.host.(lockHolder)
	if !is {
		return nil, status.Error(codes.Unavailable, "this host has no locks")
	}
	held, err := h.HoldsLock(ctx, lockd.HeldLock{Ino: req.Ino, Mode: mode, Token: req.Token})
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	return &clusterpb.ConfirmLockAnswer{Held: held}, nil
}
