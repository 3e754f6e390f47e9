package daemon

import (
	"cmp"
	"context"
	"os"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/cert"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/settings"
)

// A JoinPlan describes how a host is going to join a cluster.
type JoinPlan struct {
	Settings map[string]string // the settings that the join will store
	Secrets  cert.Secrets
	Peers    []cluster.Peer        // members of the cluster
	Returner cluster.ReturningHost // this host, if it has joined that cluster before
	PID      int                   // the daemon that is currently running, or 0
}

// CheckJoin returns an error if a daemon with the given setup and plan would either fail to start
// or fail to join the cluster.
func CheckJoin(ctx context.Context, s settings.Setup, p JoinPlan) error {
	o, err := s.OptionsForJoin(p.Settings)
	if err != nil {
		return err
	}
	if err := o.CheckPorts(cmp.Or(p.PID, os.Getpid())); err != nil {
		return err
	}
	c, err := o.DeriveCredentials(p.Secrets, settings.Credentials{})
	if err != nil {
		return err
	}
	if err := cluster.CheckJoin(ctx, o.ClusterConfig(c, Version), p.Returner, p.Peers); err != nil {
		return clusterError(err, exit.Unavailable)
	}
	return nil
}
