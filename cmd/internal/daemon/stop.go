package daemon

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/lockfs/lockfs/lockd"
)

// watchMounts returns a channel that receives nil once every mount has been unmounted, or an error
// as soon as any mount fails. Either way the daemon must shut down, because it cannot restore a
// failed mount while serving the others.
func (d *daemon) watchMounts() <-chan error {
	end := make(chan error, len(d.mounts)+1)
	var serving sync.WaitGroup
	for _, m := range d.mounts {
		serving.Go(func() {
			<-m.Done()
			if err := m.Err(); err != nil {
				end <- mountError(m.MountPoint(), err)
			}
		})
	}
	go func() {
		serving.Wait()
		end <- nil
	}()
	return end
}

// noQuorumTimeout limits how long a host without a quorum tries to close its session.
const noQuorumTimeout = time.Second

// stop refuses new requests, and lets processes release their locks until the --drain timeout
// passes or the hurry channel is closed. It then unmounts, closes the session and the log, and
// waits for the guards.
func (d *daemon) stop(hurry <-chan struct{}) error {
	var errs []error
	if d.host != nil {
		d.drain(hurry)
	}

	var closing sync.WaitGroup
	results := make([]error, len(d.mounts))
	for i, m := range d.mounts {
		closing.Go(func() { results[i] = m.Close() })
	}
	closing.Wait()
	errs = append(errs, results...)
	if len(d.mounts) > 0 { // an earlier daemon's mount may have been in the way until now
		for _, warning := range protectMountPoints(d.o, d.log) {
			d.log.Warn(warning)
		}
	}

	if d.host != nil {
		limit := d.o.OpTimeout
		if d.node == nil || (d.host.Session() != 0 && d.node.LacksQuorum()) {
			limit = min(limit, noQuorumTimeout)
		}
		err := d.host.CloseWithin(limit)
		if errors.Is(err, lockd.ErrNoQuorum) { // for example, when all hosts shut down together
			d.log.Warn("the cluster has no quorum: this host's session will expire", "ttl", d.o.SessionTTL)
			err = nil
		}
		errs = append(errs, err)
	}

	errs = append(errs, d.closeHTTP())
	if d.node != nil {
		errs = append(errs, d.node.Close())
	}
	if d.fence != nil {
		d.fence.Stop()
	}
	return errors.Join(errs...)
}

// drain refuses new requests, and waits until all locks are released, the --drain timeout passes,
// or the hurry channel is closed. Every shutdown calls it, so it also denies the keyed locks if
// that is necessary.
func (d *daemon) drain(hurry <-chan struct{}) {
	ctx, cancel := context.WithTimeout(context.Background(), d.o.Drain)
	defer cancel()
	go func() {
		select {
		case <-hurry:
			cancel()
		case <-ctx.Done():
		}
	}()

	drained := make(chan struct{})
	go func() {
		defer close(drained)
		d.host.Drain(ctx)
	}()
	d.denyKeyedLocksOnFailure(drained)
	<-drained
}
