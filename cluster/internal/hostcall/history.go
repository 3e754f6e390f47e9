package hostcall

import (
	"context"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd/history"
)

// History fetches the lock history of another host.
func (hc *Caller) History(ctx context.Context, host string, q history.Query) (a history.Result, err error) {
	var x *clusterpb.HistoryAnswer
	err = hc.callHost(ctx, host, func(ctx context.Context, c clusterpb.ClusterClient) (err error) {
		x, err = c.History(ctx, &clusterpb.HistoryRequest{SinceUnixNs: q.Since.UnixNano(), Path: q.Path})
		return err
	})
	if err != nil {
		return a, err
	}
	a = history.Result{Lines: x.Lines, IsTruncated: x.Cut}
	if x.FirstUnixNs != 0 {
		a.Oldest = time.Unix(0, x.FirstUnixNs)
	}
	return a, nil
}

// History handles another host's request for this host's lock history.
func (s *Service) History(ctx context.Context, req *clusterpb.HistoryRequest) (*clusterpb.HistoryAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	a, err := s.host.ReadHistory(history.Query{Since: time.Unix(0, req.SinceUnixNs), Path: req.Path})
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	x := &clusterpb.HistoryAnswer{Lines: a.Lines, Cut: a.IsTruncated}
	if !a.Oldest.IsZero() {
		x.FirstUnixNs = a.Oldest.UnixNano()
	}
	return x, nil
}
