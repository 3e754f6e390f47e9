package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/gossip"
	"github.com/lockfs/lockfs/cluster/internal/raftadapter"
	"github.com/lockfs/lockfs/cluster/storage"
)

// A host without Config.Join creates a cluster when its directory is new. A host that waits to join
// one creates a cluster when storage.RequestInit asks for it.

// creator creates a cluster whose only host is this one.
type creator struct {
	*localHost
	replica *replica
	roster  *roster

	creation creationClaim
}

// writeFirstEntry writes the first entry of a new cluster, whose only voter is this host. It may be
// repeated after a crash: the ID of the cluster was on disk before, so it is the same again.
func (cr *creator) writeFirstEntry(trans raft.Transport, config *raft.Config) error {
	if id := cr.Identity(); id.Stage() != storage.Creating {
		return nil
	}
	if err := cr.data.WriteFirstEntry(config, trans, soleVoter(config.LocalID, trans)); err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}
	return cr.data.UpdateIdentity(func(id *storage.Identity) { id.Founded = true })
}

// soleVoter returns the configuration of a cluster with one host.
func soleVoter(id raft.ServerID, trans raft.Transport) raft.Configuration {
	return raft.Configuration{Servers: []raft.Server{{ID: id, Address: trans.LocalAddr()}}}
}

// creationClaim makes sure that only one host creates a cluster when several are asked to do so
// before gossip can tell them of each other. A script that runs `lockfs init` on each host causes
// that.
//
// A host that is about to create a cluster first sends a claim to every other host that it knows.
// The claim is an Admit request with the ID of the new cluster. A waiting host agrees, and then
// creates no cluster itself for deferPeriod. It refuses only if it is making a claim itself and its
// own ID is smaller.
type creationClaim struct {
	mu         sync.Mutex
	isClaiming bool      // this host is about to create a cluster
	claimant   string    // name and address of the host that has the claim
	expiresAt  time.Time // that host has it until then
}

// deferPeriod is how long a host creates no cluster after it has agreed to the claim of another
// host. By then gossip tells of that cluster.
const deferPeriod = 10 * time.Second

// deferCreation leaves the creation of a cluster to another host. It returns false if this host
// creates one, or has done so.
func (cr *creator) deferCreation(req *clusterpb.AdmitRequest) bool {
	c := &cr.creation
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClaiming && cr.id() < req.Host || cr.Identity().Cluster != "" {
		return false
	}
	c.claimant, c.expiresAt = printable(req.Name)+" at "+printable(req.Address), time.Now().Add(deferPeriod)
	return true
}

// checkLocked returns an error if another host has the claim. The caller holds mu.
func (c *creationClaim) checkLocked() error {
	if time.Now().After(c.expiresAt) {
		return nil
	}
	return errCreatedElsewhere(c.claimant)
}

func errCreatedElsewhere(host string) error {
	return fmt.Errorf("host %s is already creating a cluster; this host will join it", host)
}

// createCluster makes this host, which waits to join a cluster, create one. It returns the reason
// if it must not.
func (cr *creator) createCluster() error {
	if id := cr.config.ClusterID; id != "" {
		return fmt.Errorf("the cluster-id setting says that this host belongs to the cluster %s; to create another one, remove that setting", id)
	}
	if err := cr.checkNoCluster(); err != nil {
		return err
	}
	// The log may be in memory, if a crash cut off an attempt to join a cluster.
	if err := cr.replica.prepareVote(context.Background()); err != nil {
		return err
	}
	c, cluster := &cr.creation, storage.NewID()
	c.mu.Lock()
	err := c.checkLocked()
	// set before the claims are sent, or several hosts might all give way, each to another one
	c.isClaiming = err == nil
	c.mu.Unlock()
	if err != nil {
		return err
	}
	err = cr.claimCreation(cluster)
	c.mu.Lock()
	c.isClaiming = false
	if err == nil {
		err = c.checkLocked()
	}
	if err == nil {
		err = cr.data.UpdateIdentity(func(id *storage.Identity) { id.SetNewCluster(cluster) })
	}
	c.mu.Unlock()
	if err != nil {
		return err
	}
	cr.log.Info("creating a cluster, as requested by lockfs init")
	return cr.bootstrapLog()
}

// claimCreation asks the other hosts to leave the creation of a cluster to this host. Hosts that
// cannot be reached do not count.
func (cr *creator) claimCreation(cluster string) error {
	ctx, cancel := context.WithTimeout(context.Background(), storage.InitTimeout/3)
	defer cancel()
	req := cr.roster.admitRequest()
	req.Cluster = cluster
	var requests sync.WaitGroup
	others := cr.roster.otherHosts()
	errs := make([]error, len(others))
	for i, m := range others {
		if m.State == gossip.Alive && raftadapter.CheckAddress(m.Address) == nil {
			requests.Go(func() { errs[i] = cr.claimCreationFrom(ctx, m, req) })
		}
	}
	requests.Wait()
	return cmp.Or(errs...)
}

func (cr *creator) claimCreationFrom(ctx context.Context, m gossip.Member, req *clusterpb.AdmitRequest) error {
	c, err := cr.roster.port.Connect(ctx, m.Address)
	if err != nil {
		cr.log.Debug("cannot ask a host whether it is creating a cluster", "at", m.Address, "err", err)
		return nil
	}
	defer c.Close()
	if c.Peer().Cluster != "" {
		return errClusterExists(m)
	}
	a, err := clusterpb.NewClusterClient(c).Admit(ctx, req)
	if err != nil {
		return fmt.Errorf("host %s at %s did not answer whether it is creating a cluster; try again: %w", printable(m.Name),
			printable(m.Address), err)
	}
	if a.GetError().GetKind() != clusterpb.ErrorKind_NOT_FOUNDED {
		return errCreatedElsewhere(printable(m.Name) + " at " + printable(m.Address))
	}
	return nil
}

// bootstrapLog begins the log of the new cluster. If a crash interrupts it, the next start
// continues.
func (cr *creator) bootstrapLog() error {
	if err := cr.replica.raft.BootstrapCluster(soleVoter(raft.ServerID(cr.id()), cr.replica.trans)).Error(); err != nil {
		return fmt.Errorf("create the cluster: %w", err)
	}
	if err := cr.data.UpdateIdentity(func(id *storage.Identity) { id.Founded = true }); err != nil {
		return err
	}
	cr.roster.updateGossip()
	signal(cr.wakeups.checkLeader)
	return nil
}

// handleInitRequest creates a cluster if storage.RequestInit asks for one, and answers.
func (cr *creator) handleInitRequest() {
	if !cr.data.InitRequested() {
		return
	}
	err := cr.createCluster()
	if err != nil {
		cr.log.Warn("no cluster is created", "err", err)
	}
	if err := cr.data.ReplyToInit(err); err != nil {
		cr.log.Warn("cannot answer lockfs init", "err", err)
	}
}

// checkNoCluster returns an error if gossip knows of a cluster, which this host will join, or of a
// host that it cannot ask.
func (cr *creator) checkNoCluster() error {
	var unasked error
	if cr.roster.gossip != nil {
		// If machines are down, both the round in progress and the next one wait for a dial to time out.
		ctx, cancel := context.WithTimeout(context.Background(), storage.InitTimeout/2)
		defer cancel()
		unasked = cr.roster.gossip.Rejoin(ctx)
	}
	for _, m := range cr.roster.otherHosts() {
		if m.Cluster != "" {
			return errClusterExists(m)
		}
	}
	if text := cr.roster.joinError(); text != "" {
		return errors.New("a cluster may exist already: " + text)
	}
	if unasked != nil {
		return fmt.Errorf("a cluster may exist already: %w", unasked)
	}
	return nil
}

func errClusterExists(m gossip.Member) error {
	return errors.New("a cluster already exists: host " + printable(m.Name) + " at " + printable(m.Address) +
		" is a member; this host will join it " +
		"(if not, see this host's log)")
}
