package cluster

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lockfs/lockfs/cluster/internal/wire"
	"github.com/lockfs/lockfs/cluster/storage"
)

// Two clusters would grant the same locks, so a host creates none against the evidence that it has
// of another one, unless Config.AllowSecondCluster is set.
//
//	a cluster is created by   the evidence                         where
//	lockfs init               a host of Config.Join is silent      cluster_creation.go
//	Config.Reset              the old data lists other hosts       reset_check.go
//	a restore                 the snapshot's hosts still run       former_cluster.go
//	an empty data directory   a cluster calls its member here      this file

// AllowSecondClusterFlag is the flag of the commands with which an operator overrules the evidence.
const AllowSecondClusterFlag = "allow-second-cluster"

// probation keeps a new cluster from granting locks and admitting hosts until it knows that no other
// cluster is in the way.
type probation struct {
	*localHost
	replica *replica

	// Open sets these.
	address    string // this host's
	hasSeenOld bool   // hosts of the former cluster were running

	formerCaller atomic.Pointer[wire.ForeignCaller] // see noteCaller

	obstacle atomic.Pointer[string] // what the cluster is waiting for, or nil
	passed   chan struct{}          // closed when the probation is over
}

// start ends the probation if there is nothing to wait for, and otherwise starts to wait. The
// replica must have its state.
func (p *probation) start(port *wire.Port) {
	if caller := port.LastForeignCaller(); caller != nil { // the port has been open for a moment
		p.noteCaller(*caller)
	}
	switch former := p.Identity().FormerCluster; {
	case former != nil && !p.isReloaded:
		p.goroutines.Go(func() { p.awaitFormerCluster(former) })
	case p.Identity().AwaitsCallers:
		p.goroutines.Go(p.awaitCallers)
	default:
		close(p.passed)
	}
}

// callerWait is longer than the 10 s after which gossip retries the address of a missing host. Raft
// retries sooner, but only those of voters and spares.
const callerWait = 12 * time.Second

// awaitCallers gives a cluster whose member had this host's address the time to call it.
func (p *probation) awaitCallers() {
	p.obstacle.Store(new(fmt.Sprintf("listening for %v before the first lock, in case this host has lost its data and its cluster is still running",
		callerWait)))
	if p.sleep(callerWait) && p.record(func(id *storage.Identity) { id.AwaitsCallers = false }) {
		p.pass()
	}
}

// record stores the probation's progress, so that a restart skips none of it. If that fails, it stops
// the node and returns false.
func (p *probation) record(change func(*storage.Identity)) bool {
	err := p.data.UpdateIdentity(change)
	if err != nil {
		p.fail(fmt.Errorf("record the search for another cluster: %w", err))
	}
	return err == nil
}

// sleep waits for a duration, and reports whether the node is still running.
func (p *probation) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-p.failed:
	case <-p.stop:
	}
	return p.Err() == nil && !p.isStopped()
}

func (p *probation) pass() {
	p.obstacle.Store(nil)
	close(p.passed)
}

func (p *probation) isOver() bool {
	select {
	case <-p.passed:
		return true
	default:
		return false
	}
}

// await blocks until the probation is over.
func (p *probation) await(ctx context.Context) error {
	select {
	case <-p.passed:
		return nil
	case <-p.failed:
		return p.Err()
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Probation explains why this host's new cluster may not grant locks yet, or returns "".
func (n *Node) Probation() string {
	if text := n.probation.obstacle.Load(); text != nil {
		return *text
	}
	return ""
}

// stopIfClaimed is called when another cluster, with valid credentials, looks for a member at this
// address, by Raft or by gossip. If this host is alone in a cluster that nobody has asked for, it is
// probably that member without its data. It then stops until an operator decides.
func (p *probation) stopIfClaimed(caller netip.Addr) {
	if !p.Identity().IsUnconfirmed || p.Err() != nil {
		return
	}
	hasRandomPort := strings.HasSuffix(p.config.Bind, ":0")
	if hasRandomPort || p.replica.view().HostCount() > 1 {
		return
	}
	if err := p.data.UpdateIdentity(func(id *storage.Identity) { id.ClaimedBy = caller.String() }); err != nil {
		p.log.Warn("cannot record that another cluster has a member at this host's address", "err", err)
	}
	p.fail(errClaimed(caller.String()))
}

func errClaimed(caller string) error {
	return &kindError{ErrReplaced, fmt.Sprintf("the cluster of the host at %s looks for a member at this address, so this host has probably lost its data, "+
		"and its own new cluster would grant the same locks; remove it there with lockfs leave NAME, and then run lockfs join --reset here "+
		"or start it with --reset and --join; if it is meant to be a cluster of its own, start it once with --%s", caller, AllowSecondClusterFlag)}
}

// checkNotClaimed returns an error if stopIfClaimed has stopped this host before.
func (c Config) checkNotClaimed(id *storage.Identity) error {
	if id.ClaimedBy == "" || c.AllowSecondCluster {
		return nil
	}
	return errClaimed(id.ClaimedBy)
}
