package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A restored cluster looks for the hosts of its snapshot before it grants its first lock. Hosts that
// stay silent count as gone, because that is what a disaster looks like. If one returns, it retires
// (retirement.go), but only after a restore with --replaces. Without that flag, a restore is a
// drill, which looks only once, and may not take a member's place.

// checkFormerCluster reports whether a restored host's former cluster is still running, and returns
// an error if that rules out a start. It must be called before this host listens, because the former
// hosts may retire as soon as it does.
func (c Config) checkFormerCluster(id *storage.Identity) (isRunning bool, err error) {
	former := id.FormerCluster
	if former == nil || c.AllowSecondCluster || c.Handover != nil {
		return false, nil
	}
	running, err := c.findFormerHosts(nil, id.Cluster, former)
	if err != nil {
		return false, err
	}
	if len(running) > 0 && !storage.Replaces(id.Cluster, former.ID) {
		return true, errUndeclaredRestore("the cluster of the snapshot still runs at " + strings.Join(running, ", "))
	}
	return len(running) > 0, nil
}

// checkNotFormerMember returns an error if a restore without --replaces has a member's address. The
// other members may be stopped or partitioned, and nothing would keep them from continuing.
func (c Config) checkNotFormerMember(id *storage.Identity, address string) error {
	former := id.FormerCluster
	if former == nil || c.AllowSecondCluster || c.Handover != nil || storage.Replaces(id.Cluster, former.ID) {
		return nil
	}
	if len(former.Addresses) > 1 && slices.Contains(former.Addresses, address) {
		return errUndeclaredRestore("this host has the address of a member of the snapshot's cluster, whose other hosts may still run or return")
	}
	return nil
}

func errUndeclaredRestore(evidence string) error {
	return &kindError{ErrRefused, fmt.Sprintf("it was restored without --replaces, but %s, and both clusters would grant the same locks; "+
		"to replace that cluster, move this directory away and follow lockfs help recovery restore; "+
		"for a drill whose mount no program uses, pass --%s", evidence, AllowSecondClusterFlag)}
}

// findFormerHosts returns those of the former cluster's addresses at which it, or another restore of
// it, may be running. own is the ID of the restored cluster.
func (c Config) findFormerHosts(stop <-chan struct{}, own string, former *storage.FormerCluster) ([]string, error) {
	daemons, err := c.findDaemons(stop, former.Addresses)
	var running []string
	for _, d := range daemons {
		isRelated := d.cluster != own && storage.AreRelated(d.cluster, former.ID)
		if d.cluster == former.ID || isRelated || d.isUnidentified {
			running = append(running, d.address)
		}
	}
	return running, err
}

// A foundDaemon is a lockfs daemon that has responded at an address.
type foundDaemon struct {
	address        string
	cluster        string // empty if it has none, or is unidentified
	isUnidentified bool   // it rejects this host's credentials
}

// findDaemons returns the daemons that run at the given addresses. It does not tell them this host's
// cluster, so they take no action. It gives up early if stop is closed.
func (c Config) findDaemons(stop <-chan struct{}, addresses []string) ([]*foundDaemon, error) {
	port, err := c.newGuestPort("") // a host without a cluster may connect to any other
	if err != nil {
		return nil, err
	}
	defer port.Close()

	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		select {
		case <-stop:
			cancel()
		case <-ctx.Done():
		}
	}()

	found := make([]*foundDaemon, len(addresses))
	var dials sync.WaitGroup
	for i, address := range addresses {
		dials.Go(func() { found[i] = identifyDaemon(ctx, port, address) })
	}
	dials.Wait()
	return slices.DeleteFunc(found, func(d *foundDaemon) bool { return d == nil }), nil
}

// identifyDaemon returns the daemon at an address, or nil if none responds.
func identifyDaemon(ctx context.Context, port *wire.Port, address string) *foundDaemon {
	conn, err := port.Dial(ctx, address, wire.RPC)
	if err == nil { // closing the port closes the connection
		return &foundDaemon{address: address, cluster: conn.Peer().Cluster}
	}
	refused, isRefused := errors.AsType[*wire.RefusedError](err)
	if !isRefused || refused.Code == wire.NotLockfs {
		return nil
	}
	return &foundDaemon{address: address, cluster: refused.Peer.Cluster, isUnidentified: refused.Peer.Host == ""}
}

// formerHostsPause is the delay between two searches for the hosts of the former cluster.
const formerHostsPause = 500 * time.Millisecond

// awaitFormerCluster ends the probation of a restored cluster once the former one is gone.
func (p *probation) awaitFormerCluster(former *storage.FormerCluster) {
	var replaced *storage.FormerCluster
	if storage.Replaces(p.Identity().Cluster, former.ID) {
		others := *former
		others.Addresses = slices.DeleteFunc(slices.Clone(former.Addresses), func(address string) bool { return address == p.address })
		if !p.awaitSilence(others) {
			return
		}
		if len(others.Addresses) > 0 {
			replaced = &others
		}
	}

	if p.record(func(id *storage.Identity) { id.FormerCluster, id.ReplacedCluster = nil, replaced }) {
		p.pass()
	}
}

// awaitSilence waits until no host of the former cluster has responded or called for callerWait. If
// any has done so since the restore, the silence must also outlast its lease, because a holder can
// outlive its daemon until then. Only silence that this process has witnessed counts. The result is
// false if the node stops first.
func (p *probation) awaitSilence(former storage.FormerCluster) bool {
	silentSince := time.Now()
	for {
		running, err := p.config.findFormerHosts(p.stop, p.Identity().Cluster, &former)
		if err != nil {
			p.fail(err)
		}
		if p.Err() != nil || p.isStopped() { // the search may be incomplete
			return false
		}
		if caller := p.formerCaller.Swap(nil); caller != nil && len(running) == 0 {
			running = []string{caller.IP.String()}
		}

		if !former.WasRunning && (len(running) > 0 || p.hasSeenOld) {
			former.WasRunning = true
			if !p.record(func(id *storage.Identity) { id.FormerCluster = new(former) }) {
				return false
			}
		}

		needed := callerWait
		if former.WasRunning {
			needed = max(callerWait, former.SessionTTL)
		}
		switch {
		case len(running) > 0:
			silentSince = time.Now()
			p.reportObstacle("the cluster of the snapshot still runs at " + strings.Join(running, ", ") +
				", and would grant the same locks; stop those daemons, as in step 1 of lockfs help recovery restore; " +
				"if they belong to an unrelated cluster, start this host once with --" + AllowSecondClusterFlag)
		case time.Since(silentSince) >= needed:
			return true
		case former.WasRunning:
			p.reportObstacle(fmt.Sprintf("the hosts of the snapshot's cluster have stopped; waiting %v for their leases to end, "+
				"and in case they start again", needed))
		default:
			p.obstacle.Store(new(fmt.Sprintf("listening for %v before the first lock, in case the snapshot's cluster is still running", needed)))
		}
		if !p.sleep(formerHostsPause) {
			return false
		}
	}
}

// noteCaller tells awaitSilence that a host of another cluster has called this one. That reveals
// hosts which the snapshot does not list, such as those of an earlier restore.
func (p *probation) noteCaller(caller wire.ForeignCaller) {
	if storage.AreRelated(caller.Cluster, p.Identity().Cluster) {
		p.formerCaller.Store(&caller)
	}
}

// reportObstacle sets the result of Node.Probation, and logs it if it has changed.
func (p *probation) reportObstacle(text string) {
	if was := p.obstacle.Swap(&text); was == nil || *was != text {
		p.log.Warn(text)
	}
}
