package hostcall

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// ConfirmLock asks another host whether one of its processes holds the lock l.
func (hc *Caller) ConfirmLock(ctx context.Context, host string, l lockd.LockRef) (held bool, err error) {
	err = hc.callHost(ctx, host, func(ctx context.Context, c clusterpb.ClusterClient) error {
		a, err := c.ConfirmLock(ctx, &clusterpb.ConfirmLockRequest{Ino: l.Ino, Mode: uint32(l.Mode), Token: l.Token})
		held = a.GetHeld()
		return err
	})
	return held, err
}

// ConfirmLock tells another member whether a process on this host holds a given lock.
func (s *Service) ConfirmLock(ctx context.Context, req *clusterpb.ConfirmLockRequest) (*clusterpb.ConfirmLockAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	mode := queue.Mode(min(req.Mode, 255))
	if !mode.Valid() {
		return nil, status.Errorf(codes.InvalidArgument, "there is no lock mode %d", req.Mode)
	}
	held, err := s.host.HoldsLock(ctx, lockd.LockRef{Ino: req.Ino, Mode: mode, Token: req.Token})
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}
	return &clusterpb.ConfirmLockAnswer{Held: held}, nil
}
