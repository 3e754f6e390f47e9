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

// A JoinPlan says how a host is going to join a cluster.
type JoinPlan struct {
	Settings map[string]string // to be stored
	Secrets  cert.Secrets
	Peers    []cluster.Peer        // members of the cluster
	Returner cluster.ReturningHost // this host, if it has joined that cluster before
	PID      int                   // of the daemon that runs until then; 0: none
}

// CheckJoin returns an error if a daemon with this setup and plan could not start, or could not
// join.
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
