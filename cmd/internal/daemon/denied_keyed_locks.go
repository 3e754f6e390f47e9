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

// A command under `lockfs run --max-outage` treats the exit of its daemon as an outage, and keeps
// running. That is unsafe if the cluster no longer knows about its lock. In that case the daemon
// must tell the command, through a mount, that the lock is gone before it exits.

// mustDenyKeyedLocks reports whether the holders of keyed locks must be told that their locks are
// gone. That is necessary if the cluster has lost log entries or was restored from a snapshot,
// because it may then grant the same locks to other hosts.
func (d *daemon) mustDenyKeyedLocks() bool {
	return errors.Is(d.node.Err(), cluster.ErrDiverged) || errors.Is(d.node.Err(), cluster.ErrReplaced)
}

// denyKeyedLocksOnFailure waits until the cluster node fails or the drained channel is closed. If
// the keyed locks must be denied, it denies them and gives their holders time to notice. It does
// not wait for the drain first, because that can take a whole session TTL without a quorum.
func (d *daemon) denyKeyedLocksOnFailure(drained <-chan struct{}) {
	if d.node == nil {
		return
	}
	select {
	case <-d.node.Failed():
	case <-drained:
	}
	if d.mustDenyKeyedLocks() {
		d.host.DenyKeyedLocks()
		if len(d.mounts) > 0 {
			time.Sleep(lockd.KeyCheckTime)
		}
	}
}

// openSession waits until this host has joined its cluster and opened a session. It returns early
// if the node fails.
func (d *daemon) openSession(ctx context.Context, shared *fs.HostMounts) error {
	var waitErr error
	waitEnded := make(chan struct{})
	go func() {
		defer close(waitEnded)
		waitErr = d.awaitOrRestart(ctx, d.awaitMembership)
	}()
	select {
	case <-d.node.QuarantineStarted():
	case <-waitEnded:
	}
	if d.node.IsQuarantined() && !d.mustDenyKeyedLocks() {
		d.denyKeyedLocksInQuarantine(shared)
	}
	<-waitEnded
	if waitErr != nil {
		return waitErr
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

const cannotDenyMessage = "cannot stop the commands under lockfs run --max-outage; stop them by hand"

// denyKeyedLocksInQuarantine mounts the file system just long enough for the holders of keyed locks
// to learn of the quarantine. It must be called before the host starts, so that these mounts grant
// nothing even if the quarantine ends meanwhile.
func (d *daemon) denyKeyedLocksInQuarantine(shared *fs.HostMounts) {
	var mounts []*fs.Mounted
	for _, m := range d.o.Mounts {
		mounted, err := fs.Mount(d.mountOptions(shared, m))
		if err != nil {
			d.log.Error(cannotDenyMessage, "err", err)
			continue
		}
		mounts = append(mounts, mounted)
	}

	time.Sleep(lockd.KeyCheckTime)
	for _, m := range mounts {
		if err := m.Close(); err != nil {
			d.log.Warn("cannot unmount", "mount", m.MountPoint(), "err", err)
		}
	}
}

// denyKeyedLocksAtStart tells the holders of keyed locks that their locks are gone. It is called
// when the daemon cannot start because its cluster has lost log entries or was replaced.
//
// Holders check their locks by polling a mount, so the daemon mounts the file system, but grants no
// locks. The shutdown that follows waits long enough for every holder to poll once.
func (d *daemon) denyKeyedLocksAtStart(shared *fs.HostMounts) {
	// Drain first, because a replaced cluster may still have a quorum and open a session for this
	// host.
	d.drain(closedChannel)
	for _, m := range d.o.Mounts {
		if err := d.mount(shared, m); err != nil {
			d.log.Error(cannotDenyMessage, "err", err)
		}
	}
}
