package daemon

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/state"
)

// loadClusterConfig reads the secrets, and sets d.clusterConfig. A certificate of the host's own is
// watched until ctx ends.
func (d *daemon) loadClusterConfig(ctx context.Context) error {
	c, err := d.o.LoadCredentials(d.log)
	if err != nil {
		return err
	}
	d.secrets, d.clusterConfig = c.Secrets, d.o.ClusterConfig(c, Version)
	d.clusterConfig.Fence, d.clusterConfig.Logger = d.fenceCapability, d.log
	if d.o.Witness {
		d.clusterConfig.Fence = nil
	}
	if c.Source != nil {
		d.certificateExpiry = c.Source.Expires
		go c.Source.Watch(ctx)
	}
	return nil
}

// openNode opens this host's part of the cluster. next is nil unless this run takes over.
func (d *daemon) openNode(next *cluster.Handover) (err error) {
	c := d.clusterConfig
	c.Handover = next
	d.node, err = cluster.Open(c)
	if err != nil {
		return clusterError(err, exit.NoInput)
	}
	return nil
}

// clusterError returns an error of package cluster as the error of the command, with the exit code
// for it, or usual if none is special.
func clusterError(err error, usual int) error {
	e := &exit.Error{Op: "mount", What: strings.TrimPrefix(err.Error(), "lockfs: "), Code: usual, Err: err}
	switch {
	case errors.Is(err, cluster.ErrInUse):
		e.Code = exit.Unavailable
	case errors.Is(err, cluster.ErrNoAddress):
		e.Code = exit.TryLater
	case errors.Is(err, cluster.ErrDamaged), errors.Is(err, cluster.ErrDiverged):
		e.Code = exit.Lost
	case errors.Is(err, cluster.ErrRemoved), errors.Is(err, cluster.ErrRefused), errors.Is(err, cluster.ErrCopied),
		errors.Is(err, state.ErrNewerVersion):
		e.Code = exit.Refused
	}
	return e
}

// waitReportInterval is the time between two log lines of a host that waits for its cluster.
const waitReportInterval = time.Minute

// awaitMembership waits until this host is a member of the right cluster, which has a leader. It
// logs what the host waits for.
func (d *daemon) awaitMembership(ctx context.Context) error {
	if d.node.Identity().Cluster == "" {
		d.notifyManager("STATUS=waiting to join " + joinGoal(d.o))
		d.log.Info("waiting to join "+joinGoal(d.o), "name", d.node.Name(), "asking", strings.Join(d.o.Join, ","), "data", d.o.DataDir)
	}
	for wait := 5 * time.Second; ; wait = waitReportInterval {
		round, cancel := context.WithTimeout(ctx, wait)
		err := d.node.Ready(round)
		if err == nil {
			err = d.node.AwaitRightCluster(round)
		}
		cancel()
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded):
			if d.node.Err() != nil {
				err = clusterError(err, exit.Software)
			}
			return err
		}
		o := d.findStartBlocker()
		d.notifyManager("STATUS=waiting " + o.brief)
		d.log.Log(ctx, o.level, o.text, o.logAttrs...)
		if IsAwaited() {
			fmt.Fprintln(d.out, WaitingPrefix+o.String())
		}
	}
}
