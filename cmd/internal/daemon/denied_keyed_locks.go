package daemon

import (
	"context"
	"errors"
	"time"

	"github.com/lockfs/lockfs/cluster"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs"
	"github.com/lockfs/lockfs/lockd"
)

// A command under `lockfs run --max-outage` takes the end of its daemon for an outage, and keeps
// running. That is unsafe if the cluster does not know its lock, so the daemon must first tell it,
// through a mount, that the lock is gone.

// mustDenyKeyedLocks reports whether the node has stopped because other hosts may grant the locks that it
// holds: the cluster has lost them, or was replaced by a restored one.
func (d *daemon) mustDenyKeyedLocks() bool {
	return errors.Is(d.node.Err(), cluster.ErrDiverged) || errors.Is(d.node.Err(), cluster.ErrReplaced)
}

// openSession waits for the cluster and for this host's session, unless the node fails first.
func (d *daemon) openSession(ctx context.Context) error {
	if err := d.awaitOrRestart(ctx, d.awaitMembership); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		select {
		case <-d.node.Failed():
			cancel()
		case <-ctx.Done():
		}
	}()
	err := d.host.Start(ctx)
	if failure := d.node.Err(); failure != nil {
		return clusterError(failure, exit.Software)
	}
	return err
}

// denyKeyedLocksAtStart mounts the tree for a moment, only to deny that any keyed lock exists. The mounts
// grant no locks.
func (d *daemon) denyKeyedLocksAtStart(shared *fs.HostMounts) {
	d.drain(closedChannel) // a replaced cluster may still have a quorum, and open this host's session
	d.host.DenyKeyedLocks()
	for _, m := range d.o.Mounts {
		if err := d.mount(shared, m); err != nil {
			d.log.Error("cannot stop the commands under lockfs run --max-outage; stop them by hand", "err", err)
		}
	}
	time.Sleep(lockd.KeyCheckTime)
}
