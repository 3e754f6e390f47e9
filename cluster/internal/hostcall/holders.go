package hostcall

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
func (hc *Caller) ListHolders(ctx context.Context, host string, ino uint64) ([]lockd.LockSummary, error) {
	var answer *clusterpb.ListHoldersAnswer
	err := hc.callHost(ctx, host, func(ctx context.Context, c clusterpb.ClusterClient) (err error) {
		answer, err = c.ListHolders(ctx, &clusterpb.ListHoldersRequest{Ino: ino})
		return err
	})
	if err != nil {
		return nil, err
	}

	var locks []lockd.LockSummary
	for _, x := range answer.Holders {
		l, err := decodeHolder(host, x)
		if err != nil {
			return nil, err
		}
		locks = append(locks, *l)
	}
	return locks, nil
}

// ListHolders tells another member which processes on this host hold a resource.
func (s *Service) ListHolders(ctx context.Context, req *clusterpb.ListHoldersRequest) (*clusterpb.ListHoldersAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	locks, err := s.host.LocalHolders(ctx, req.Ino)
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}

	answer := new(clusterpb.ListHoldersAnswer)
	for _, l := range locks {
		answer.Holders = append(answer.Holders, encodeHolder(&l))
	}
	return answer, nil
}

// FindWriter asks another host for its PW or EX lock on a resource. It returns nil if there is none.
func (hc *Caller) FindWriter(ctx context.Context, host string, q lockd.WriterQuery) (*lockd.LockSummary, error) {
	var answer *clusterpb.FindWriterAnswer
	err := hc.callHost(ctx, host, func(ctx context.Context, c clusterpb.ClusterClient) (err error) {
		answer, err = c.FindWriter(ctx, &clusterpb.FindWriterRequest{Ino: q.Ino, Session: q.Session, Index: q.Index})
		return err
	})
	if err != nil || answer.Writer == nil {
		return nil, err
	}
	return decodeHolder(host, answer.Writer)
}

// FindWriter tells another member about this host's PW or EX lock on a resource.
func (s *Service) FindWriter(ctx context.Context, req *clusterpb.FindWriterRequest) (*clusterpb.FindWriterAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	writer, err := s.host.LocalWriter(ctx, lockd.WriterQuery{Ino: req.Ino, Session: req.Session, Index: req.Index})
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}

	answer := new(clusterpb.FindWriterAnswer)
	if writer != nil {
		answer.Writer = encodeHolder(writer)
	}
	return answer, nil
}

// FindWriters asks another host for its writers of many files.
func (hc *Caller) FindWriters(ctx context.Context, host string, q lockd.WritersQuery) ([]lockd.Writer, error) {
	var answer *clusterpb.FindWritersAnswer
	err := hc.callHost(ctx, host, func(ctx context.Context, c clusterpb.ClusterClient) (err error) {
		answer, err = c.FindWriters(ctx, &clusterpb.FindWritersRequest{Inos: q.Inos, Session: q.Session, Index: q.Index})
		return err
	})
	if err != nil {
		return nil, err
	}

	writers := make([]lockd.Writer, len(answer.Writers))
	for i, x := range answer.Writers {
		writers[i] = lockd.Writer{Token: x.Token, FirstCommit: x.FirstCommit, PID: x.Pid}
	}
	return writers, nil
}

// FindWriters tells another member about this host's writers of many files.
func (s *Service) FindWriters(ctx context.Context, req *clusterpb.FindWritersRequest) (*clusterpb.FindWritersAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	writers, err := s.host.LocalWriters(ctx, lockd.WritersQuery{Inos: req.Inos, Session: req.Session, Index: req.Index})
	if err != nil {
		return nil, status.FromContextError(err).Err()
	}

	answer := &clusterpb.FindWritersAnswer{Writers: make([]*clusterpb.Writer, len(writers))}
	for i, w := range writers {
		answer.Writers[i] = &clusterpb.Writer{Token: w.Token, FirstCommit: w.FirstCommit, Pid: w.PID}
	}
	return answer, nil
}

func encodeHolder(l *lockd.LockSummary) *clusterpb.Holder {
	return &clusterpb.Holder{
		Mode: uint32(l.Mode), Flags: uint32(l.Flags), Token: l.Token, SinceUnixNs: l.Since.UnixNano(), FirstCommit: l.FirstCommit,
		Pid: l.PID, Tgid: l.Tgid, PseudoPid: l.PseudoPID, Uid: l.UID, Comm: []byte(l.Comm),
	}
}

func decodeHolder(host string, x *clusterpb.Holder) (*lockd.LockSummary, error) {
	mode := queue.Mode(min(x.Mode, 255))
	if !mode.Valid() {
		return nil, fmt.Errorf("host %s lists a lock with the unknown mode %d", host, x.Mode)
	}
	return &lockd.LockSummary{
		Mode: mode, Flags: queue.Flags(x.Flags), Token: x.Token, Since: time.Unix(0, x.SinceUnixNs), FirstCommit: x.FirstCommit,
		PID: x.Pid, Tgid: x.Tgid, PseudoPID: x.PseudoPid, UID: x.Uid, Comm: string(x.Comm),
	}, nil
}
