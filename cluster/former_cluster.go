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

// A restored cluster looks for the hosts of its snapshot before it grants its first lock. A host
// that does not respond counts as gone, because that is what a disaster looks like. If it returns,
// it retires (retirement.go), but only after a restore with --replaces. Without that flag, a restore
// is a drill, and may not take a member's place.

// checkFormerCluster reports whether a restored host's former cluster is still running, and returns
// an error if that rules out a start. It must be called before this host listens, because the former
// hosts may retire as soon as it does.
func (c Config) checkFormerCluster(id *storage.Identity) (isRunning bool, err error) {
	former := id.FormerCluster
	if former == nil || c.AllowSecondCluster || c.Handover != nil {
		return false, nil
	}
	running, err := c.findFormerHosts(id.Cluster, former)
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

// findFormerHosts returns those of the former cluster's addresses at which it may still be running.
// own is the ID of the restored cluster.
func (c Config) findFormerHosts(own string, former *storage.FormerCluster) ([]string, error) {
	port, err := c.newGuestPort("") // a host without a cluster may connect to any other
	if err != nil {
		return nil, err
	}
	defer port.Close()

	running := make([]string, len(former.Addresses))
	var dials sync.WaitGroup
	for i, address := range former.Addresses {
		dials.Go(func() {
			if mayRunFormerCluster(port, address, own, former.ID) {
				running[i] = address
			}
		})
	}
	dials.Wait()
	return slices.DeleteFunc(running, func(address string) bool { return address == "" }), nil
}

// mayRunFormerCluster reports whether the daemon at an address belongs to the former cluster or to an
// earlier restore of it. So may a daemon that rejects this host's credentials.
func mayRunFormerCluster(port *wire.Port, address, own, former string) bool {
	var peer wire.Identity
	conn, err := port.Dial(context.Background(), address, wire.RPC)
	refused, isRefused := errors.AsType[*wire.RefusedError](err)
	switch {
	case err == nil:
		peer = conn.Peer() // closing the port closes the connection
	case !isRefused, refused.Code == wire.NotLockfs:
		return false
	case refused.Peer.Host == "":
		return true
	default:
		peer = refused.Peer
	}
	return peer.Cluster == former || (peer.Cluster != own && storage.Replaces(peer.Cluster, former))
}

// formerHostsPause is the delay between two searches for the hosts of the former cluster.
const formerHostsPause = 500 * time.Millisecond

// awaitFormerCluster ends the probation once no host of the former cluster is running. If any was,
// it also waits for their leases to end, because a holder can outlive its daemon until then.
func (p *probation) awaitFormerCluster(former *storage.FormerCluster) {
	if p.hasSeenOld || former.WasRunning {
		seen := *former
		seen.WasRunning = true
		if !p.record(func(id *storage.Identity) { id.FormerCluster = &seen }) || !p.awaitFormerHosts(former) {
			return
		}
		p.reportObstacle(fmt.Sprintf("the hosts of the snapshot's cluster have stopped; waiting %v for their leases to end", former.SessionTTL))
		if !p.sleep(former.SessionTTL) {
			return
		}
	}

	if p.record(func(id *storage.Identity) { id.FormerCluster = nil }) {
		p.pass()
	}
}

// awaitFormerHosts waits until no host of the former cluster responds. It returns false if the node
// stops first.
func (p *probation) awaitFormerHosts(former *storage.FormerCluster) bool {
	others := *former
	others.Addresses = slices.DeleteFunc(slices.Clone(former.Addresses), func(address string) bool { return address == p.address })
	for {
		running, err := p.config.findFormerHosts(p.Identity().Cluster, &others)
		if err != nil {
			p.fail(err)
			return false
		}
		if len(running) == 0 {
			return true
		}
		p.reportObstacle("the cluster of the snapshot still runs at " + strings.Join(running, ", ") +
			", and would grant the same locks; stop those daemons, as in step 1 of lockfs help recovery restore; " +
			"if they belong to an unrelated cluster, start this host once with --" + AllowSecondClusterFlag)
		if !p.sleep(formerHostsPause) {
			return false
		}
	}
}

// reportObstacle sets the result of Node.Probation, and logs it if it has changed.
func (p *probation) reportObstacle(text string) {
	if was := p.obstacle.Swap(&text); was == nil || *was != text {
		p.log.Warn(text)
	}
}
