package daemon

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// setLimits applies the cluster-wide limits from this host's settings.
func (d *daemon) setLimits() error {
	if err := d.proposeLimits(d.o.ClusterLimits); err != nil {
		return err
	}
	return d.proposeLimits(d.o.UserLimits)
}

func (d *daemon) proposeLimits(l *statepb.SetLimits) error {
	if l == nil {
		return nil
	}
	before := d.host.View().Limits()
	if _, err := d.host.Execute(nil, &statepb.Command{Op: &statepb.Command_SetLimits{SetLimits: l}}); err != nil {
		return fmt.Errorf("set the cluster's limits: %w", err)
	}
	if now := d.host.View().Limits(); now != before {
		d.log.Info("this host's settings have changed the cluster's limits", "before", before, "now", now)
	}
	return nil
}
