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

// loadClusterConfig loads the secrets and certificates, and sets d.clusterConfig. If the host has
// its own certificate file, a goroutine watches that file for changes until ctx is done.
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

// openNode opens this host's cluster node. The argument is the handover during a reload, and nil
// otherwise.
func (d *daemon) openNode(next *cluster.Handover) (err error) {
	c := d.clusterConfig
	c.Handover = next
	d.node, err = cluster.Open(c)
	if err != nil {
		return clusterError(err, exit.NoInput)
	}
	return nil
}

// clusterError converts an error from package cluster into an exit.Error with the matching exit
// code. The second argument is the default exit code, for errors that have no specific one.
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

// A host that is still waiting for its cluster logs that after firstWaitReport, and then every
// waitReportInterval.
const (
	firstWaitReport    = 5 * time.Second
	waitReportInterval = time.Minute
)

// awaitMembership waits until this host is a member of the cluster specified by --join, and that
// cluster has a leader and a format level at which this version serves programs. It periodically
// reports what it is waiting for.
func (d *daemon) awaitMembership(ctx context.Context) error {
	if d.node.Identity().Cluster == "" {
		d.notifyManager("STATUS=waiting to join " + joinGoal(d.o))
		d.log.Info("waiting to join "+joinGoal(d.o), "name", d.node.Name(), "asking", strings.Join(d.o.Join, ","), "data", d.o.DataDir)
	}

	for wait := firstWaitReport; ; wait = waitReportInterval {
		round, cancel := context.WithTimeout(ctx, wait)
		err := d.node.Ready(round)
		if err == nil {
			err = d.node.AwaitRightCluster(round)
		}
		cancel()
		switch {
		case err == nil:
			if err := d.node.CheckMemberVersions(ctx); err != nil {
				return clusterError(err, exit.Refused)
			}
			return d.awaitServedLevel(ctx)
		case ctx.Err() != nil || !errors.Is(err, context.DeadlineExceeded):
			if d.node.Err() != nil {
				err = clusterError(err, exit.Software)
			}
			return err
		}
		d.reportStartBlocker(ctx)
	}
}

func (d *daemon) awaitServedLevel(ctx context.Context) error {
	result := make(chan error, 1)
	go func() { result <- d.node.AwaitServedLevel(ctx) }()
	for wait := firstWaitReport; ; wait = waitReportInterval {
		select {
		case err := <-result:
			if d.node.Err() != nil {
				return clusterError(d.node.Err(), exit.Software)
			}
			return err
		case <-time.After(wait):
			d.reportStartBlocker(ctx)
		}
	}
}

func (d *daemon) reportStartBlocker(ctx context.Context) {
	o := d.findStartBlocker()
	d.notifyManager("STATUS=waiting " + o.brief)
	d.log.Log(ctx, o.level, o.text, o.logAttrs...)
	if IsAwaited() {
		fmt.Fprintln(d.streams.stdout, WaitingPrefix+o.String())
	}
}
