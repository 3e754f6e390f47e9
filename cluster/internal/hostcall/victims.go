package hostcall

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/lockd"
)

// FindVictims asks another host whom it would terminate if the locks on a resource were lost.
func (hc *Caller) FindVictims(ctx context.Context, host string, ino uint64) (lockd.Victims, error) {
	var answer *clusterpb.FindVictimsAnswer
	err := hc.callHost(ctx, host, func(ctx context.Context, c clusterpb.ClusterClient) (err error) {
		answer, err = c.FindVictims(ctx, &clusterpb.FindVictimsRequest{Ino: ino})
		return err
	})
	if err != nil {
		return lockd.Victims{}, err
	}
	victims := lockd.Victims{IsTerminating: answer.IsTerminating, Time: time.Unix(0, answer.TimeUnixNs)}
	for _, p := range answer.Processes {
		victims.Processes = append(victims.Processes, lockd.Victim{PID: p.Pid, Comm: string(p.Comm), IsLost: p.IsLost})
	}
	return victims, nil
}

// FindVictims tells another member whom this host would terminate.
func (s *Service) FindVictims(ctx context.Context, req *clusterpb.FindVictimsRequest) (*clusterpb.FindVictimsAnswer, error) {
	if err := s.checkMember(ctx); err != nil {
		return nil, err
	}
	victims := s.host.LocalVictims(req.Ino)
	answer := &clusterpb.FindVictimsAnswer{IsTerminating: victims.IsTerminating, TimeUnixNs: victims.Time.UnixNano()}
	for _, p := range victims.Processes {
		answer.Processes = append(answer.Processes, &clusterpb.FindVictimsAnswer_Process{Pid: p.PID, Comm: []byte(p.Comm), IsLost: p.IsLost})
	}
	return answer, nil
}
