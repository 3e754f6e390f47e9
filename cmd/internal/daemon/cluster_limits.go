package daemon

import (
	"fmt"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// setLimits applies the cluster-wide limits from this host's settings. If the cluster's format
// level is too low for per-user limits, setPendingLimits applies those later.
func (d *daemon) setLimits() error {
	if err := d.proposeLimits(d.o.ClusterLimits); err != nil || d.o.UserLimits == nil {
		return err
	}
	d.hasPendingUserLimits.Store(true)
	if !d.host.View().HasUserLimits() {
		d.log.Warn("--max-user-nodes and --max-user-bytes take effect once the cluster has format level 4; see lockfs upgrade")
	} else if d.hasPendingUserLimits.Swap(false) {
		return d.proposeLimits(d.o.UserLimits)
	}
	return nil
}

// setPendingLimits proposes the per-user limits that setLimits had to defer because the format
// level was too low. It is called after every applied log entry, and does nothing until the level
// supports them. It makes the proposal in a new goroutine, which exits within --op-timeout.
func (d *daemon) setPendingLimits(uint64, []state.Change, []any) {
	if d.hasPendingUserLimits.Load() && d.host.View().HasUserLimits() && d.hasPendingUserLimits.Swap(false) {
		go func() {
			if err := d.proposeLimits(d.o.UserLimits); err != nil {
				d.log.Error("--max-user-nodes and --max-user-bytes are not set; run lockfs reload", "err", err)
			}
		}()
	}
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
