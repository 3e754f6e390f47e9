package hostcall

import (
	"context"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// RevokeLock revokes a lock held by a process on another host, and reports whether the process held
// it.
func (hc *Caller) RevokeLock(ctx context.Context, host string, r lockd.Revocation) (held bool, err error) {
	err = hc.callHost(ctx, host, func(ctx context.Context, c clusterpb.ClusterClient) error {
		a, err := c.RevokeLock(ctx, &clusterpb.RevokeLockRequest{
			Ino: r.Ino, Mode: uint32(r.Mode), Token: r.Token, Pid: r.PID, Unseen: r.PseudoPID,
			RangeOwner: r.RangeOwner, Reason: r.Reason, ReportId: r.ReportID,
		})
		held = a.GetHeld()
		return err
	})
	return held, err
}

// RevokeLock revokes a local process's lock at the request of another member.
func (s *Service) RevokeLock(ctx context.Context, req *clusterpb.RevokeLockRequest) (*clusterpb.RevokeLockAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	lock := lockd.LockRef{Ino: req.Ino, Mode: queue.Mode(min(req.Mode, 255)), Token: req.Token}
	return &clusterpb.RevokeLockAnswer{Held: s.host.RevokeLocal(lockd.Revocation{
		LockRef: lock, PID: req.Pid, PseudoPID: req.Unseen, RangeOwner: req.RangeOwner,
		Reason: req.Reason, ReportID: req.ReportId,
	})}, nil
}
